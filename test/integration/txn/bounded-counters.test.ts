/** Bounded counters on a simulated cluster. every-write.test.ts has the checks that all writes share. */
import { describe, expect, it } from 'vitest';
import type { TransactScope } from '../../../src/kv/client/index.ts';
import { LEVEL_4 } from '../../../src/shardctrl/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { simulate } from '../client/tapped-client.ts';
import { expectNoLeftovers, keyOn, onApply, readAll, run, together, useSoloCommits } from './helpers.ts';

const OUT_OF_RANGE = { status: 409, code: 'out_of_range' };

it.each([
  ['on one shard', 1, 1],
  ['on the home of a shared commit', 1, 2],
  ['away from the home of a shared commit', 2, 1],
  ['in solo commits', 2, 1],
])('fails only the transactions that exceed a quota %s', async (path, quotaShard, otherShard) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  if (path === 'in solo commits') useSoloCommits();
  const quota = keyOn(cluster, quotaShard, `${quotaShard}-quota`);
  const amounts = [3, 3, 5, 1, 9, 2, 2];
  const orders = amounts.map((_, i) => keyOn(cluster, otherShard, `${otherShard}-order${i}-`));
  let members = 0;
  onApply((command) => {
    if (command.kind === 'txn_commit') members = Math.max(members, command.parts.length);
  });
  const take = (by: number, i: number) => ({
    success: [
      { op: 'put', key: orders[i], value: '' },
      { op: 'incr', key: quota, by, max: 9 },
    ],
  });
  const replies = await together(
    cluster,
    amounts.map((by, i) => [take(by, i)]),
  );
  const [used, ...stored] = (await run(cluster, readAll([quota, ...orders]))).results;
  const admitted = amounts.filter((_, i) => replies[i]!.status === 200);
  expect(Number(used!.value)).toBe(admitted.reduce((sum, by) => sum + by, 0));
  expect(Number(used!.value)).toBeLessThanOrEqual(9);
  for (const [i, reply] of replies.entries()) {
    expect(stored[i]!.status).toBe(reply.status === 200 ? 200 : 404);
    if (reply.status === 200) continue;
    expect(reply).toMatchObject({ ...OUT_OF_RANGE, detail: expect.stringContaining(quota) });
    expect(Number(used!.value) + amounts[i]!).toBeGreaterThan(9);
  }
  expect(members > 1).toBe(path.includes('shared'));
  await expectNoLeftovers(cluster);
});

it('ignores the bounds in the branch that does not run, and fails only its own operation of a batch', () =>
  simulate(async ({ client }) => {
    const txn = client.txn().ifExists('none').incr('a', 2, { max: 1 }).put('z', '');
    expect(await txn.else((other) => other.incr('a', 1, { max: 1 })).commit()).toMatchObject({ succeeded: false });
    const down = { op: 'incr', key: 'a', by: -1, min: 0n } as const;
    expect(await client.batch([down, down, { op: 'incr', key: 'b', min: 1, max: 1 }])).toMatchObject([
      { value: { value: 0n } },
      { reason: OUT_OF_RANGE },
      { value: { value: 1n } },
    ]);
  }));

describe('transact', () => {
  const bounds = { min: 0, max: 5 };
  const uses: Record<string, (tx: TransactScope, by: number) => unknown> = {
    'only increments': (tx, by) => tx.incr('n', by, bounds),
    'reads first': (tx, by) => tx.get('n').then(() => tx.incr('n', by, bounds)),
    'reads afterwards': (tx, by) => [tx.incr('n', by, bounds), tx.get('n')][1],
    'ignores the error of a read': (tx, by) => [tx.incr('n', by, bounds), tx.get('n').catch(() => {})][1],
    'takes the increment back': (tx, by) => [tx.incr('n', by, bounds), tx.incr('n', -by)],
    'overwrites the counter': (tx, by) => [tx.incr('n', by, bounds), tx.put('n', '0')],
    'deletes the counter': (tx, by) => [tx.incr('n', by, bounds), tx.delete('n')],
    'creates the counter': (tx, by) => [tx.delete('n'), tx.incr('n', 3 + by, bounds), tx.touch('n', '1h')],
  };

  it('throws the error of the server after one run, however it uses the counter', () =>
    simulate(async ({ client }) => {
      for (const [name, use] of Object.entries(uses)) {
        const { revision } = await client.put('n', '3');
        let runs = 0;
        const add = (by: number) =>
          client.transact(async (tx) => {
            runs++;
            tx.put(name, (await tx.get('other'))?.value ?? '');
            await use(tx, by);
          });
        for (const by of [3, -4]) {
          const { detail } = await client.incr('n', by, bounds).catch((error) => error);
          await expect(add(by), name).rejects.toMatchObject({
            ...OUT_OF_RANGE,
            detail: expect.stringContaining(detail),
          });
        }
        expect([runs, (await client.get('n'))?.revision, await client.get(name)], name).toEqual([2, revision, null]);
        await add(2);
        expect(await client.get(name), name).not.toBeNull();
      }
    }));

  it('runs again if a read that led to the amount is outdated', () =>
    simulate(async ({ client, other }) => {
      await client.put('size', '9');
      let runs = 0;
      await client.transact(async (tx) => {
        const size = Number((await tx.get('size'))!.value);
        if (runs++ === 0) await other.put('size', '2');
        tx.incr('n', size, bounds);
      });
      expect([runs, `${(await client.get('n'))!.value}`]).toEqual([2, '2']);
    }));
});

it('keeps bounds out of the log until the upgrade from level 4 is finalized', () =>
  simulate(
    async ({ client }) => {
      const amounts: bigint[] = [];
      onApply((command) => {
        JSON.stringify(command, (name, value) =>
          name === 'by' ? void amounts.push(value) : name === 'max' ? 0 : value,
        );
      });
      const rejected = { status: 409, code: 'upgrade_required' };
      await expect(client.incr('a', 7, { max: 9 })).rejects.toMatchObject(rejected);
      for (const txn of [
        client.txn().incr('a', 7, { max: 9 }),
        client.txn().incr('a', 7, { max: 9 }).put('b', '').put('c', ''),
        client
          .txn()
          .put('b', '')
          .else((other) => other.incr('a', 7, { max: 9 })),
      ])
        await expect(txn.commit()).rejects.toMatchObject(rejected);
      const results = await client.batch([
        { op: 'incr', key: '{t}a', by: 7, max: 9 },
        { op: 'incr', key: '{t}b' },
      ]);
      expect(results).toMatchObject([{ reason: rejected }, { value: { value: 1n } }]);
      expect(new Set(amounts)).toEqual(new Set([1n]));
    },
    { level: LEVEL_4 },
  ));
