/** Helpers for scenario tests on the simulated cluster: clients, reshards and shard map assertions. */
import { expect } from 'vitest';
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { type PlanState, type ShardMap, SLOT_COUNT, slotOfKey } from '../../../src/shardctrl/index.ts';
import { get, put, type SimCluster, unwrap } from '../../support/sim-cluster.ts';

export { errorOf, get, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';

export const keysNamed = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${i}`);

export const nodeIds = (cluster: SimCluster): string[] => [...cluster.machines.keys()];

/** Returns the controller leader's map. */
export function mapOf(cluster: SimCluster): ShardMap {
  const map = cluster.controller().map();
  if (map === null) throw new Error('the cluster has no map');
  return map;
}

/** Every map from the first to the present one. */
export function allMaps(cluster: SimCluster): ShardMap[] {
  const controller = cluster.controller();
  return Array.from({ length: mapOf(cluster).epoch }, (_, i) => controller.mapAt(i + 1)!);
}

/** Returns each slot's owner. Throws unless there is exactly one. */
export function ownersOf(map: ShardMap): readonly number[] {
  const owners: number[] = new Array(SLOT_COUNT).fill(0);
  for (const shard of map.shards) {
    for (const [first, last] of shard.slots) {
      for (let slot = first; slot <= last; slot++) {
        if (owners[slot] !== 0) throw new Error(`epoch ${map.epoch}: slot ${slot} has two owners`);
        owners[slot] = shard.id;
      }
    }
  }
  const lost = owners.indexOf(0);
  if (lost >= 0) throw new Error(`epoch ${map.epoch}: slot ${lost} has no owner`);
  return owners;
}

export const ownerOf = (map: ShardMap, key: string): number => ownersOf(map)[slotOfKey(Buffer.from(key))]!;

/** The first `count` of `prefix0`, `prefix1`, … that the shard owns. */
export function keysOfShard(cluster: SimCluster, shard: number, prefix: string, count: number): string[] {
  const { maps } = cluster.nodes[0]!;
  const keys: string[] = [];
  for (let i = 0; keys.length < count; i++) {
    if (maps.ownerOf(slotOfKey(Buffer.from(`${prefix}${i}`))) === shard) keys.push(`${prefix}${i}`);
  }
  return keys;
}

export function slotCounts(owners: readonly number[]): ReadonlyMap<number, number> {
  const shares = new Map<number, number>();
  for (const owner of owners) shares.set(owner, (shares.get(owner) ?? 0) + 1);
  return shares;
}

/** Asserts the shard count, even slot counts, and that each shard is hosted by exactly its members. */
export async function expectBalancedShards(cluster: SimCluster, shards: number): Promise<void> {
  const map = mapOf(cluster);
  expect(map.shards).toHaveLength(shards);
  const shares = [...slotCounts(ownersOf(map)).values()];
  expect(shares).toHaveLength(shards);
  expect(Math.max(...shares) - Math.min(...shares)).toBeLessThanOrEqual(1);
  for (const { id, members } of map.shards) {
    const hosts = () => nodeIds(cluster).filter((node) => cluster.node(node).host.has(id));
    await cluster.until(() => hosts().length <= members.length, 'a relocated replica to be deleted', 500);
    expect(hosts()).toEqual(members.map(({ node }) => node).sort());
    expect(hosts()).toHaveLength(cluster.bootstrap.replicas!);
  }
}

/** Starts a reshard and returns the plan id. */
export async function startReshard(cluster: SimCluster, shards: number, at = 'n1'): Promise<string> {
  return unwrap(await cluster.settle(cluster.node(at).admin.reshard({ shards, dry_run: false }, 5_000))).id;
}

export async function startMove(cluster: SimCluster, slots: string, to: string, at = 'n1'): Promise<string> {
  return unwrap(
    await cluster.settle(cluster.node(at).admin.move({ slots, to, dry_run: false, max_pause_ms: 5_000 }, 5_000)),
  ).id;
}

/** Waits for the plan to end and asserts that it succeeded. */
export async function waitForPlan(cluster: SimCluster, id: string): Promise<PlanState> {
  await cluster.untilPlanEnds();
  const plan = cluster.controller().plan(id);
  expect({ status: plan?.status, reason: plan?.reason }).toEqual({ status: 'done', reason: null });
  return plan!;
}

export async function reshard(cluster: SimCluster, shards: number, at = 'n1'): Promise<PlanState> {
  return waitForPlan(cluster, await startReshard(cluster, shards, at));
}

/** The production client over simulated HTTP. */
export function clientOf(cluster: SimCluster, name: string, options: { direct?: boolean; at?: string } = {}) {
  const { scheduler, http, random } = cluster;
  const endpoints = (options.at === undefined ? nodeIds(cluster) : [options.at]).map((id) => `http://${id}`);
  return new QuorateClient({
    endpoints,
    timeoutMs: 30_000,
    direct: options.direct ?? true,
    send: http.send,
    clock: {
      monotonicMs: () => scheduler.nowMs,
      wallMs: () => scheduler.nowMs,
      after: (delayMs, run) => scheduler.after(delayMs, run),
    },
    random: random.fork(`client ${name}`),
  });
}

/** Writes all at once; every write must be acknowledged. */
export async function putAll(cluster: SimCluster, keys: readonly string[], value: (key: string) => string, at = 'n1') {
  const outcomes = await cluster.settle(Promise.all(keys.map((key) => cluster.send(at, put(key, value(key))))));
  expect(new Set(outcomes.map(({ kind }) => kind))).toEqual(new Set(['stored']));
}

/** Reads the keys at one node and describes those with an unexpected value. */
export async function wrongKeys(
  cluster: SimCluster,
  keys: readonly string[],
  value: (key: string) => string,
  at = 'n1',
): Promise<string[]> {
  const outcomes = await cluster.settle(Promise.all(keys.map((key) => cluster.send(at, get(key)))));
  return outcomes.flatMap((outcome, i) => {
    if (outcome.kind === 'found' && String(outcome.value) === value(keys[i]!)) return [];
    return [`${keys[i]}: ${outcome.kind === 'found' ? String(outcome.value) : JSON.stringify(outcome)}`];
  });
}
