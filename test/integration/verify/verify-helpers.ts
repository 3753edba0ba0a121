import type { VerifyDifference, VerifyRequest, VerifyView } from '../../../src/kv/node/index.ts';
import { containsSlot, slotOfKey } from '../../../src/shardctrl/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

export const KEYS = Array.from({ length: 40 }, (_, i) => `key-${i}`);
export const RECORD_TABLE = 0x10;
export const REQUEST: VerifyRequest = { shards: [], plan: null, mib_per_s: 8, give_up_ms: 3_600_000 };
export const BIG = 'v'.repeat(100_000);

export const slotOf = (key: string): number => slotOfKey(Buffer.from(key));

export async function populatedCluster(
  options: { seed?: number; value?: string; shards?: number; nodes?: number; replicas?: number } = {},
) {
  const { seed = 1, value = 'v', shards = 2, nodes = 3, replicas = Math.min(3, nodes) } = options;
  const cluster = await SimCluster.healthy({ nodes, shards, seed, replicas });
  for (const key of KEYS) await cluster.put('n1', key, value, { idempotencyKey: 't' });
  await cluster.untilApplied();
  return cluster;
}

export async function startRun(
  cluster: SimCluster,
  at = 'n1',
  request: Partial<VerifyRequest> = {},
): Promise<VerifyView> {
  return unwrap(await cluster.settle(cluster.node(at).admin.verify({ ...REQUEST, ...request }, 5_000)));
}

export const fetchRun = async (cluster: SimCluster, id: string, at = 'n1'): Promise<VerifyView> =>
  unwrap(await cluster.settle(cluster.node(at).admin.verification({ id }, 5_000)));

export async function awaitRun(cluster: SimCluster, id: string, at = 'n1', limitMs = 300_000): Promise<VerifyView> {
  const untilMs = cluster.scheduler.nowMs + limitMs;
  for (;;) {
    const view = await fetchRun(cluster, id, at);
    if (view.state !== 'running') return view;
    if (cluster.scheduler.nowMs > untilMs) throw new Error(`still running: ${JSON.stringify(view)}`);
    await cluster.scheduler.runFor(100);
  }
}

export const verify = async (
  cluster: SimCluster,
  at = 'n1',
  request: Partial<VerifyRequest> = {},
): Promise<VerifyView> => awaitRun(cluster, (await startRun(cluster, at, request)).id, at);

export const differences = ({ shards }: VerifyView): readonly VerifyDifference[] =>
  shards.flatMap((shard) => shard.differences);

export const stateOf = (view: VerifyView, shard: string, node: string) =>
  view.shards.find(({ id }) => id === shard)?.replicas.find((replica) => replica.node === node);

export function openSnapshots(cluster: SimCluster): number {
  let open = 0;
  for (const { engines, node } of cluster.machines.values()) {
    if (node === null) continue;
    for (const name of engines.names()) open += engines.openSnapshots(name);
  }
  return open;
}

export const followerOf = (cluster: SimCluster, group: number, besides: readonly string[] = []): string =>
  [...cluster.machines.keys()].find((id) => id !== cluster.leaderOf(group) && !besides.includes(id))!;

export const keyOf = (cluster: SimCluster, group: number): string =>
  KEYS.find((key) => containsSlot(cluster.node('n1').maps.shard(group)!.slots, slotOf(key)))!;

export async function tamper(cluster: SimCluster, node: string, group: number, ...ops: [Buffer, Buffer | null][]) {
  const replica = cluster.replica(node, group);
  await cluster.settle(replica.settled());
  await cluster.settle(replica.engine.write(ops.map(([key, value]) => ({ key, value }))));
}
