/** Two verifications of shards that have a node in common. */
import { expect, it } from 'vitest';
import type { VerifyRequest, VerifyView } from '../../../src/kv/node/index.js';
import { containsSlot, slotOfKey } from '../../../src/shardctrl/index.js';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

const REQUEST: VerifyRequest = { shards: [], plan: null, mib_per_s: 1, give_up_ms: 3_600_000 };

it('keeps prepared replicas alive while waiting for the other verification', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 2 });
  const [s1, s2] = cluster.node('n1').maps.map!.shards;
  const on = (shard: typeof s1): string[] => shard!.members.map(({ node }) => node);
  const common = on(s1).filter((node) => on(s2).includes(node));
  expect([common.length > 0, common.length < 3]).toEqual([true, true]);
  let stored = 0;
  for (let i = 0; stored < 90; i++) {
    if (!containsSlot(s1!.slots, slotOfKey(Buffer.from(`key-${i}`)))) continue;
    expect(await cluster.put('n1', `key-${i}`, 'v'.repeat(500_000))).toMatchObject({ kind: 'stored' });
    stored++;
  }
  const startRun = async (at: string, shard: string): Promise<string> =>
    unwrap(await cluster.settle(cluster.node(at).admin.verify({ ...REQUEST, shards: [shard] }, 5_000))).id;
  const fetchRun = async (id: string): Promise<VerifyView> =>
    unwrap(await cluster.settle(cluster.node('n1').admin.verification({ id }, 5_000)));
  const first = await startRun('n1', 's1');
  await cluster.scheduler.runFor(1_000);
  const second = await startRun('n2', 's2');
  const startedMs = cluster.scheduler.nowMs;
  while ((await fetchRun(first)).state === 'running') await cluster.scheduler.runFor(500);
  const waitedMs = cluster.scheduler.nowMs - startedMs;
  expect([waitedMs > 30_000, waitedMs < 60_000]).toEqual([true, true]);
  while ((await fetchRun(second)).state === 'running') await cluster.scheduler.runFor(500);
  expect((await fetchRun(first)).result).toBe('clean');
  const view = await fetchRun(second);
  expect(view.shards[0]!.replicas.map(({ node, state, detail }) => `${node} ${state} ${detail}`)).toEqual(
    on(s2).map((node) => `${node} read null`),
  );
}, 180_000);
