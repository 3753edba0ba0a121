/** Transactions of up to 1,000 keys. */
import { afterEach, expect, it, vi } from 'vitest';
import { encodeIdempotency, idempotencyId } from '../../../src/kv/api/format/idempotency-codec.ts';
import { restoreFault, type StoredItem } from '../../../src/kv/api/format/restorable.ts';
import { MAX_TXN_KEYS } from '../../../src/kv/api/limits/cluster-limits.ts';
import type { KvResult } from '../../../src/kv/storage/store/index.ts';
import { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { expectNoLeftovers, keyOn, onApply, readAll, run, send, transfer } from './helpers.ts';

const MIB = 1_048_576;
const keysOf = (prefix: string, length = MAX_TXN_KEYS) => Array.from({ length }, (_, i) => `${prefix}${i}`);
const putAll = (keys: readonly string[], value: string, more = {}) =>
  keys.map((key) => ({ op: 'put', key, value, ...more }));

afterEach(() => vi.restoreAllMocks());

it.each([
  ['one shard', '{tag}'],
  ['three shards', 'k'],
])('compares, reads and writes every key on %s, with every field, and replays the result', async (_, prefix) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  const keys = keysOf(prefix);
  const value = 'v'.repeat(600);
  await run(cluster, { success: putAll(keys, value) });
  const named = keys.map((key) => ({ key, key_encoding: 'utf8' }));
  const branch = [
    ...named.map((key) => ({ op: 'get', ...key })),
    ...putAll(keys, 'new', { key_encoding: 'utf8', encoding: 'utf8', content_type: 'a/b', ttl: '1h' }),
  ];
  const compare = [...named, ...named].map((key) => ({ ...key, value, encoding: 'utf8' }));
  const txn = { compare, success: branch, failure: branch };
  const first = await run(cluster, txn, { idempotencyKey: 'once' });
  expect(first).toMatchObject({ status: 200, succeeded: true });
  expect(first.results.map((result) => result.value ?? result.version)).toEqual([
    ...keys.map(() => value),
    ...keys.map(() => 2),
  ]);
  expect(await run(cluster, txn, { idempotencyKey: 'once', node: 'n2' })).toEqual(first);
  await expectNoLeftovers(cluster);
});

it('records no more than 640 KiB of values, and only results that a restore accepts', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const keys = keysOf('k');
  await run(cluster, { success: putAll(keys, 'v'.repeat(700)) });
  const tooLarge = { success: [...readAll(keys).success, ...putAll(keys, '')] };
  expect(await run(cluster, tooLarge, { idempotencyKey: 'a' })).toMatchObject({ status: 413 });
  await run(cluster, { success: putAll(keys, '1'.repeat(71), { content_type: '"'.repeat(256), ttl: '36500d' }) });
  const recorded: KvResult[] = [];
  onApply((_, result) => result.kind === 'committed' && recorded.push(result));
  await run(cluster, readAll([...keys, ...keys]), { idempotencyKey: 'b' });
  await run(
    cluster,
    { success: [...readAll([...keys, ...keys.slice(1)]).success, ...putAll(['k0'], '1')] },
    { idempotencyKey: 'c' },
  );
  await run(
    cluster,
    {
      success: [
        { op: 'incr', key: 'k0' },
        { op: 'incr', key: 'n', ttl: '1m' },
      ],
    },
    { idempotencyKey: 'd' },
  );
  expect(recorded.length).toBeGreaterThanOrEqual(2);
  // The widest write of the Redis protocol.
  const stored = { kind: 'stored', created: false, revision: 2 ** 51, version: 2 ** 40, shard: 's1000' };
  const widest = { kind: 'committed', succeeded: true, results: Array(10_000).fill(stored), positions: [] };
  for (const result of [...recorded, widest]) {
    const row = encodeIdempotency(idempotencyId(0, Buffer.from('k'), 't'), 0, Buffer.alloc(16), 1, result as never);
    expect(restoreFault({ kind: 'idempotency', row } as StoredItem)).toBeNull();
  }
});

it('stops loading at 100 MiB of stored values, and applies nothing', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, raft: { rowCacheBytes: 0 } });
  const keys = keysOf('{tag}', 135);
  for (const key of keys) await cluster.execute('n1', put(key, 'v'.repeat(MIB)));
  await cluster.scheduler.runFor(2_000);
  const [loads, blocking] = [vi.spyOn(SimEngine.prototype, 'getMany'), vi.spyOn(SimEngine.prototype, 'get')];
  const deleteAll = (some: readonly string[]) => ({ success: some.map((key) => ({ op: 'delete', key })) });
  // On one shard, and with the large values on the home and on a participant.
  const otherShard = 3 - cluster.node('n1').kv.shardOf(Buffer.from('{tag}'))!;
  for (const others of [[], [keyOn(cluster, otherShard, '~')], [keyOn(cluster, otherShard, 'a')]]) {
    loads.mockClear();
    const detail = expect.stringContaining('over 100 keys');
    expect(await run(cluster, deleteAll([...keys, ...others]))).toMatchObject({ status: 413, detail });
    const loaded = new Set(loads.mock.calls.flatMap(([rows]) => rows.map(String)));
    expect([...loaded].filter((row) => row.includes('{tag}')).length).toBeLessThanOrEqual(128);
  }
  await expectNoLeftovers(cluster);
  blocking.mockClear();
  const compare = [...keys.slice(0, 100), ...Array(1_900).fill(keys[99])].map((key) => ({ key, exists: true }));
  expect(await run(cluster, { compare, success: putAll([keys[0]!], '') })).toMatchObject({ succeeded: true });
  expect(blocking.mock.calls.length).toBeLessThan(1_000);
  expect((await run(cluster, deleteAll(keys.slice(100)))).results.map(({ status }) => status)).not.toContain(404);
});

it('starves neither wide nor narrow transactions on the same keys, also during a reshard', {
  tags: 'slow',
}, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  const keys = keysOf('k');
  const wide = { success: keys.map((key, i) => ({ op: 'incr', key, by: i % 2 === 0 ? 1 : -1 })) };
  const commits = Array<number>(22).fill(0);
  let stopped = false;
  const clients = commits.map(async (_, i) => {
    while (!stopped) {
      const pair = cluster.random.pick([0, 2, 4, 6]) + 8 * i;
      const txn = i < 6 ? wide : transfer(keys[pair]!, keys[pair + 1]!);
      const options = { node: `n${(i % 3) + 1}`, idempotencyKey: `${i}-${commits[i]}` };
      expect(await send(cluster, txn, options)).toMatchObject({ status: 200 });
      commits[i]!++;
    }
  });
  await cluster.until(() => commits.every((count) => count >= 2), 'every client to commit twice', 5_000);
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 2, dry_run: false }, 8_000)));
  const before = [...commits];
  await cluster.until(() => commits.every((count, i) => count > before[i]!), 'commits during the reshard', 5_000);
  stopped = true;
  await cluster.settle(Promise.all(clients));
  await cluster.untilPlanEnds();
  const { results } = await run(cluster, readAll(keys));
  expect(results.reduce((sum, { value }) => sum + Number(value), 0)).toBe(0);
  expect(Number(results[998]!.value)).toBe(commits.slice(0, 6).reduce((a, b) => a + b));
  await expectNoLeftovers(cluster);
});
