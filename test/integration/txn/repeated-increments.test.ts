/** Several increments of one key in a transaction, and the counter that an `out_of_range` names. */
import { describe, expect, it } from 'vitest';
import type { TransactScope } from '../../../src/kv/client/index.ts';
import { LEVEL_5, NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { simulate } from '../client/tapped-client.ts';
import { expectNoLeftovers, keyOn, readAll, run, together, useSoloCommits } from './helpers.ts';

const MAX = 2n ** 63n - 1n;
const incr = (key: string, by: number | bigint, fields = {}) => ({ op: 'incr', key, by: `${by}`, ...fields });

describe.each([
  ['on one shard', 1, 1, NEWEST_LEVEL],
  ['on the home of a shared commit', 1, 2, NEWEST_LEVEL],
  ['away from the home of a shared commit', 2, 1, NEWEST_LEVEL],
  ['in solo commits', 2, 1, NEWEST_LEVEL],
  ['at level 5', 2, 1, LEVEL_5],
])('%s', (path, counterShard, otherShard, level) => {
  async function start() {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, level });
    if (path === 'in solo commits') useSoloCommits();
    const counter = keyOn(cluster, counterShard, `${counterShard}-counter`);
    const other = keyOn(cluster, otherShard, `${otherShard}-other`);
    return { cluster, counter, put: { op: 'put', key: other, value: 'text' } };
  }

  it('gives each increment its own result, in either branch and for a retry', async () => {
    const { cluster, counter, put } = await start();
    const ops = [incr(counter, 5, { max: 5, ttl: '1h' }), put, incr(counter, -7, { min: -2, ttl: '1s' })];
    const txn = {
      compare: [{ key: counter, exists: false }],
      success: [...ops, { op: 'get', key: counter }, incr(counter, 3)],
      failure: [incr(counter, 10), incr(counter, 100), put],
    };
    const first = await run(cluster, txn, { idempotencyKey: 'k' });
    const stored = { revision: first.results[1]!.revision, version: 1, expires_in: expect.closeTo(3_600_000, -4) };
    expect(first.results).toMatchObject([
      { value: '5', ...stored },
      { status: 201 },
      { value: '-2', ...stored },
      { status: 404 },
      { value: '1', ...stored },
    ]);
    expect(await run(cluster, txn, { idempotencyKey: 'k', node: 'n2' })).toEqual(first);
    expect(await run(cluster, txn)).toMatchObject({
      succeeded: false,
      results: [{ value: '11', version: 2 }, { value: '111', version: 2 }, { status: 200 }],
    });
  });

  it('reports the first increment that fails, and applies nothing', async () => {
    const { cluster, counter, put } = await start();
    await run(cluster, { success: [incr(counter, 3)] });
    const range = (text: string) => ({ code: 'out_of_range', key: counter, detail: expect.stringContaining(text) });
    const overflow = { code: 'not_a_number', detail: expect.stringContaining('failure[2]:') };
    for (const [increments, error] of [
      [[incr(counter, 3, { max: 5 }), incr(counter, -3)], range('6, which is above max 5')],
      [[incr(counter, 1), incr(counter, -5, { min: 0 }), incr(counter, 9, { max: 1 })], range('-1, which is below')],
      [[incr(counter, 1, { max: 5 }), incr(counter, 1, { min: 9 })], range('5, which is below min 9')],
      [[incr(counter, 1), incr(counter, MAX - 3n), incr(counter, -MAX)], overflow],
      [[incr(counter, MAX - 3n), incr(counter, MAX), incr(counter, MAX)], overflow],
    ] as const) {
      const success = [incr(counter, 1), incr(counter, 1)];
      const txn = { compare: [{ key: counter, exists: false }], success, failure: [put, ...increments] };
      expect(await run(cluster, txn)).toMatchObject({ status: 409, ...error });
    }
    expect((await run(cluster, readAll([counter, put.key]))).results).toMatchObject([{ version: 1 }, { status: 404 }]);
    await run(cluster, { success: [put] });
    expect(await run(cluster, { success: [incr(counter, 1), incr(counter, 1), incr(put.key, 1)] })).toMatchObject({
      code: 'not_a_number',
      detail: expect.stringContaining('success[2]:'),
    });
  });

  it('lets no other transaction come between the increments', async () => {
    const { cluster, counter, put } = await start();
    const txn = { success: [incr(counter, 5, { max: 17 }), put, incr(counter, -1)] };
    const replies = await together(cluster, Array(6).fill([txn]));
    const values = replies.map(({ results }) => (results ? `${results[0]!.value} ${results[2]!.value}` : 'refused'));
    expect(values.sort()).toEqual(['13 12', '17 16', '5 4', '9 8', 'refused', 'refused']);
    await expectNoLeftovers(cluster);
  });
});

it('rejects an increment beside another kind of write to its key', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  expect(await run(cluster, { success: [incr('n', 1), incr('n', 1), { op: 'delete', key: 'n' }] })).toMatchObject({
    code: 'invalid_body',
    detail: 'success[2].key: is written twice in this branch',
  });
});

it('shows watchers one change', () =>
  simulate(async ({ client }) => {
    const events = client.watch({ prefix: 'n', progress: false });
    await events.next();
    const { results } = await client.txn().incr('n', 2).incr('n', 3).commit();
    expect(results).toMatchObject([{ value: 2n }, { value: 5n }]);
    await client.delete('n');
    expect((await events.next()).value).toMatchObject({ type: 'put', value: Buffer.from('5'), version: 1 });
    expect((await events.next()).value).toMatchObject({ type: 'delete' });
    client.close();
  }));

describe('transact', () => {
  it.each([2, 3, 5_000])('sends %d increments of a key without reading it', (count) =>
    simulate(async ({ client, tap }) => {
      await client.transact((tx) => {
        for (let i = 1; i <= count; i++) tx.incr('n', 2, { max: 2 * i, ttl: `${i}h` });
      });
      expect(tap.sent.map(({ method }) => method)).toEqual(['POST']);
      expect(await client.get('n')).toMatchObject({
        value: Buffer.from(`${2 * count}`),
        expiresInMs: expect.closeTo(3_600_000, -4),
      });
    }),
  );

  it('runs once although the counter changes before every commit', () =>
    simulate(async ({ client, other, tap }) => {
      tap.intercept = (request, forward) => (request.method === 'POST' ? other.incr('n').then(forward) : forward());
      let runs = 0;
      await client.transact((tx) => {
        runs++;
        tx.incr('n', 20);
        tx.incr('n', -10, { min: 0 });
      });
      expect([runs, `${(await client.get('n'))!.value}`]).toEqual([1, '11']);
    }));

  it('fails if a sum between the increments overflows, but not if only their total would', () =>
    simulate(async ({ client }) => {
      const add = (...amounts: bigint[]) => client.transact((tx) => amounts.map((by) => tx.incr('n', by)));
      await client.put('n', '1');
      await expect(add(MAX, -MAX)).rejects.toMatchObject({ code: 'not_a_number' });
      await client.put('n', `${-MAX}`);
      await add(MAX, MAX);
      expect(`${(await client.get('n'))!.value}`).toBe(`${MAX}`);
    }));
});

it.each([
  ['text', 'zähler'],
  ['a long common prefix', `${'k'.repeat(200)}2`],
  ['bytes that are not UTF-8', Buffer.of(0xff, 1)],
])('names a counter of %s in every out_of_range', (_, key) =>
  simulate(async ({ client }) => {
    const [bounds, neighbour] = [{ max: 1 }, `${'k'.repeat(200)}1`];
    const transact = (more: (tx: TransactScope) => unknown) =>
      client.transact((tx) => {
        tx.incr(neighbour, 1, bounds);
        tx.incr(key, 2, bounds);
        return more(tx);
      });
    for (const call of [
      () => client.incr(key, 2, bounds),
      () => Promise.all([client.incr(neighbour, 0), client.incr(key, 2, bounds)]),
      () =>
        client.batch([{ op: 'incr', key, by: 2, ...bounds }]).then(([result]) => Promise.reject(Object(result).reason)),
      () => client.txn().incr(neighbour, 1, bounds).incr(key, 2, bounds).commit(),
      () => client.txn().incr(key).incr(neighbour).incr(key, 1, bounds).commit(),
      () => transact(() => {}),
      () => transact((tx) => tx.incr(key, -2)),
      () => transact((tx) => tx.get(key)),
      () => transact((tx) => tx.list()),
      () => transact((tx) => tx.delete(key)),
    ])
      await expect(call(), `${call}`).rejects.toMatchObject({ code: 'out_of_range', key, problem: { key } });
  }),
);
