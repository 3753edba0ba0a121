/** Counts in which the shards return numbers, with pages scaled down so that a few hundred keys fill several. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { Finisher } from '../../../src/kv/data/txn/finisher.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { spyOn } from '../../sim/common/spy.ts';
import { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';
import { SimRedis } from '../../support/sim-redis.ts';
import { reshard } from '../scenarios/helpers.ts';
import { keyOn, run, startMove, transfer } from '../txn/helpers.ts';
import { beforeConfirm, keepRunning, list, sleep } from './helpers.ts';

const PREFIX = 'redis/0/';
/** The first is counted from the slot totals, and the second by a scan. */
const RANGES = ['', `prefix=${PREFIX}`];
const named = (name: string, length: number): string[] => Array.from({ length }, (_, i) => `${PREFIX}${name}${i}`);

/** @param heavyShards get a large value outside the prefix, so that they have to scan. The results leave those out. */
async function setUp(keys = named('k', 300), heavyShards = [1, 2]) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  await cluster.settle(Promise.all(keys.map((key) => cluster.send('n1', put(key, '0')))));
  for (const shard of heavyShards) await cluster.put('n1', keyOn(cluster, shard, 'heavy'), 'x'.repeat(200_000));
  await cluster.scheduler.runFor(500);
  const probe = { counted: 0, before: async (_: KvStateMachine, _maxKeys: number): Promise<void> => {} };
  const restoreList = spyOn(
    KvStateMachine.prototype,
    'listPage',
    (listPage) =>
      function (this: KvStateMachine, request) {
        return listPage.call(this, { ...request, limit: 20 });
      },
  );
  const restoreCount = spyOn(
    KvStateMachine.prototype,
    'countPage',
    (countPage) =>
      async function (this: KvStateMachine, request) {
        await probe.before(this, request.maxKeys);
        const page = await countPage.call(this, { ...request, maxKeys: 20, limit: 20 });
        probe.counted += page.counted?.keys ?? 0;
        return page;
      },
  );
  onTestFinished(() => {
    restoreCount();
    restoreList();
    expect(probe.counted).toBeGreaterThan(0);
  });
  async function sum(query: string, node?: string, cursor = ''): Promise<number> {
    const page = await list(cluster, `count_only=true&${query}&cursor=${cursor}`, node);
    expect(page.status, page.detail).toBe(200);
    const heavy = query.includes(PREFIX) ? 0 : heavyShards.length;
    return page.count! + (page.cursor === undefined ? -heavy : await sum(query, node, page.cursor));
  }
  return { cluster, probe, sum, count: (query: string, node?: string) => cluster.settle(sum(query, node)) };
}

it('counts even and skewed ranges in every mode, through any node, without reserved keys', {
  tags: 'slow',
}, async () => {
  const keys = [...named('k', 300), ...named('{a}', 150), ...named('{b}', 150), ...named('~', 100), 'a', 'z'];
  const { cluster, count } = await setUp(keys);
  await cluster.join('n4', ['n1']);
  await cluster.until(() => cluster.node('n4').maps.map !== null, 'the map');
  const grant = { method: 'POST', url: 'http://n1:80/v1/leases', headers: {}, timeoutMs: 5_000 } as const;
  expect((await cluster.settle(cluster.http.send({ ...grant, body: Buffer.from('{"ttl":"60s"}') }))).status).toBe(201);
  for (const prefix of ['', PREFIX, `${PREFIX}k1`, `${PREFIX}{a}`, `${PREFIX}{`]) {
    const expected = keys.filter((key) => key.startsWith(prefix)).length;
    for (const mode of ['', 'atomic=false', 'consistency=stale', 'consistency=session', 'reverse=true'])
      for (const node of ['n1', 'n4'])
        expect(await count(`prefix=${prefix}&${mode}`, node), prefix + mode).toBe(expected);
  }
  expect(await new SimRedis(cluster).connect('n2').call('dbsize')).toBe(700);
});

it.each([[[]], [[1]]])(
  'counts a prefix that has nearly all keys, while the shards %j have to scan',
  async (heavyShards) => {
    const { count, probe } = await setUp([...named('k', 300), 'a', 'b', 'c', 'x', 'y', 'z'], heavyShards);
    expect(await count(`prefix=${PREFIX}`)).toBe(300);
    // A scan would have listed some of the keys.
    if (heavyShards.length === 0) expect(probe.counted).toBe(300);
  },
);

it('does not read the keys around a range again for each count', async () => {
  const others = Array.from({ length: 300 }, (_, i) => [`a${i}`, `z${i}`]).flat();
  const { cluster, count } = await setUp([...named('k', 100), ...others], []);
  // Lets the rows reach the engines.
  await cluster.scheduler.runFor(5_000);
  expect(await count(`prefix=${PREFIX}`, 'n1')).toBe(100);
  const keys: string[] = [];
  onTestFinished(
    spyOn(
      SimEngine.prototype,
      'snapshot',
      (take) =>
        function (this: SimEngine, reversible) {
          const snapshot = take.call(this, reversible);
          const range: typeof snapshot.range = async (range) => {
            const rows = await snapshot.range(range);
            keys.push(...rows.map(({ key }) => key.toString('latin1', 1)));
            return rows;
          };
          return { ...snapshot, range };
        },
    ),
  );
  expect(await count(`prefix=${PREFIX}`, 'n1')).toBe(100);
  expect(keys).not.toEqual([]);
  expect(keys.filter((key) => others.includes(key))).toEqual([]);
});

it.each([5, 100])('omits %i expired keys that are still stored', { tags: 'slow' }, async (expired) => {
  const { cluster, count } = await setUp();
  const expiry = vi.spyOn(KvStateMachine.prototype, 'mayBeDue').mockReturnValue(false);
  onTestFinished(() => expiry.mockRestore());
  for (const key of named('k1-', expired)) await cluster.put('n1', key, '0', { ttlMs: 5_000 });
  for (const range of RANGES) expect(await count(range)).toBe(300 + expired);
  await cluster.scheduler.runFor(7_000);
  for (const range of RANGES) expect(await count(range)).toBe(300);
  // Advances the clocks of the shards.
  for (const key of named('k', 20)) await cluster.put('n1', key, '1');
  for (const range of RANGES) expect(await count(`${range}&consistency=stale`)).toBe(300);
});

it.each([500, 3_000])('omits a key that expires after %i ms, before the confirmation', async (ttlMs) => {
  const { cluster, count } = await setUp();
  for (const range of RANGES) {
    await cluster.put('n1', `${PREFIX}a`, '0', { ttlMs });
    await cluster.scheduler.runFor(300);
    beforeConfirm(() => sleep(cluster, ttlMs));
    expect(await count(range)).toBe(300);
  }
});

it.each(RANGES)(
  'includes a write before the confirmation, and a transaction that still has locks (%s)',
  { tags: 'slow' },
  async (range) => {
    const { cluster, count } = await setUp();
    beforeConfirm(() => cluster.send('n2', put(`${PREFIX}a`, '0')));
    expect(await count(range)).toBe(301);
    vi.spyOn(Finisher.prototype, 'commit').mockReturnValueOnce(false);
    await run(cluster, transfer(keyOn(cluster, 1, `${PREFIX}k2-`), keyOn(cluster, 2, `${PREFIX}k2-`)));
    expect(await count(range)).toBe(303);
  },
);

it.each(RANGES.flatMap((range) => [1, 2].map((late) => [late, range] as const)))(
  'counts a slot once if it moves from s1 to s2 before s%i is read (%s)',
  { tags: 'slow' },
  async (late, range) => {
    const { cluster, probe, count } = await setUp();
    const key = keyOn(cluster, 1, `${PREFIX}a`);
    await cluster.put('n1', key, '0');
    const machineOf = (shard: number) => cluster.replica('n1', shard).machine as KvStateMachine;
    probe.before = async (machine) => {
      while (machine === machineOf(late) && !machineOf(2).serves(slotOfKey(Buffer.from(key)))) await sleep(cluster, 10);
    };
    await startMove(cluster, key, 2);
    expect(await count(`${range}&atomic=false`)).toBe(301);
  },
);

it('shortens a page that takes longer than a write barrier lasts', { tags: 'slow' }, async () => {
  const { cluster, probe, count } = await setUp();
  // Each step stays within the timeout of its RPC, but together they outlast the barrier.
  let stepMs = 0;
  probe.before = (_, maxKeys) => {
    stepMs = maxKeys / 25;
    return sleep(cluster, stepMs);
  };
  beforeConfirm(() => sleep(cluster, stepMs), 100);
  const write = () => cluster.send('n2', put(`${PREFIX}k0`, '1')).then(() => sleep(cluster, 50));
  const stop = keepRunning(cluster, [write]);
  expect(await count('timeout=10s')).toBe(300);
  expect((await stop()).slowestMs).toBeLessThan(1_000);
});

it('counts every key once throughout a split', { tags: 'slow' }, async () => {
  const { cluster, sum } = await setUp();
  const stop = keepRunning(
    cluster,
    RANGES.map((range) => async () => {
      expect(await sum(range)).toBe(300);
      await sleep(cluster, 20);
    }),
  );
  await reshard(cluster, 4);
  expect((await stop()).fewest).toBeGreaterThan(1);
});

it('still answers from the totals in one page if it has to wait for a cutover', { tags: 'slow' }, async () => {
  const { cluster } = await setUp(named('k', 300), []);
  const pages: unknown[] = [];
  const countOnce = async () => {
    pages.push((await list(cluster, 'count_only=true')).count);
    await sleep(cluster, 5);
  };
  const stop = keepRunning(cluster, [countOnce]);
  await reshard(cluster, 6);
  await stop();
  expect(new Set(pages)).toEqual(new Set([300]));
});
