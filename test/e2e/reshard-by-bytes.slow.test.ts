/** Reshards by bytes a cluster whose data is all in one shard, while a client reads. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.js';
import { slotOfKey } from '../../src/shardctrl/index.js';
import { keysNamed } from './support/keys.js';
import { LocalCluster, until } from './support/local-cluster.js';
import { logMeasurement } from './support/report.js';
import { auditMaps, waitForPlan } from './support/resharding.js';

/** Hash tags in distinct slots of the first shard. */
const TAGS = keysNamed('tag', 500)
  .filter((tag) => slotOfKey(Buffer.from(tag)) < 8_192)
  .slice(0, 24);
const KEYS = TAGS.flatMap((tag, i) => keysNamed(`{${tag}}/`, 4).map((key) => ({ key, value: `${i}`.repeat(4_000) })));

let cluster: LocalCluster;
let client: QuorateClient;

beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
  client = new QuorateClient({ endpoints: cluster.endpoints });
  await Promise.all(KEYS.map(({ key, value }) => client.put(key, value)));
});
afterAll(async () => {
  client.close();
  await cluster.close();
});

/** Returns the data size of each shard. */
const bytes = (): Promise<readonly number[]> =>
  until('every shard to report its size', 10_000, async () => {
    const held = (await cluster.clusterView()).shards.map((shard) => shard.bytes);
    return held.some((each) => each === null) ? null : held.map(Number);
  });

describe('a reshard by bytes', () => {
  it('balances the shards to within one slot, matches the dry run and keeps all data', async () => {
    const before = await cluster.map();
    const [first, second] = await bytes();
    expect(second).toBe(0);
    const planned = await client.reshard({ shards: 2, by: 'bytes', dryRun: true });
    expect(planned.balance?.map((share) => share.bytes_before)).toEqual([first, 0]);
    const startMs = performance.now();
    const { id } = await client.reshard({ shards: 2, by: 'bytes' });
    let over = false;
    const end = waitForPlan(cluster, id).finally(() => {
      over = true;
    });
    for (let i = 0; !over; i++) {
      const { key, value } = KEYS[i % KEYS.length]!;
      expect(String((await client.get(key))?.value)).toBe(value);
    }
    const done = await end;
    logMeasurement('by bytes', {
      tookMs: Math.round(performance.now() - startMs),
      predicted_ms: planned.predicted?.time_ms ?? null,
      batches: planned.predicted?.batches ?? null,
    });
    expect(done).toMatchObject({ state: 'done', by: 'bytes', balance: planned.balance });
    const after = await bytes();
    expect(after).toEqual(done.balance?.map((share) => share.bytes_after));
    // All used slots have a similar size.
    const largest = (2 * first!) / TAGS.length;
    for (const held of after) expect(Math.abs(held - first! / 2)).toBeLessThanOrEqual(largest);
    for (const { key, value } of KEYS) expect(String((await client.get(key))?.value)).toBe(value);
    const { ownerless, movedTwice } = await auditMaps(cluster, before, await cluster.map());
    expect({ ownerless, movedTwice }).toEqual({ ownerless: 0, movedTwice: 0 });
    // The shards are balanced, so a second plan is empty.
    expect((await client.reshard({ shards: 2, by: 'bytes', dryRun: true })).moves).toEqual([]);
  });
});
