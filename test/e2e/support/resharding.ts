/** Starts and follows plans on a real cluster, and audits the shard maps that they produce. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import type { MapView, PlanView } from '../../../src/kv/client/index.ts';
import { SLOT_COUNT } from '../../../src/shardctrl/index.ts';
import { slotsOf } from './keys.ts';
import { type LocalCluster, until } from './local-cluster.ts';

/** Only ends a wait that hangs: on a busy machine, the throttle slows a plan down. */
const STEP_MS = 180_000;

export async function startReshard(cluster: LocalCluster, shards: number, method?: 'auto' | 'copy'): Promise<PlanView> {
  const client = cluster.connect();
  return client.admin.reshard({ shards, method }).finally(() => client.close());
}

async function planOf(cluster: LocalCluster, id: string): Promise<PlanView | null> {
  for (const node of cluster.running) {
    const response = await fetch(`${node.http}/v1/admin/reshard/${id}`, { signal: AbortSignal.timeout(2_000) }).catch(
      () => null,
    );
    if (response?.ok === true) return (await response.json()) as PlanView;
  }
  return null;
}

/** Waits until the plan stops running, whatever its result. */
export const waitForPlan = (cluster: LocalCluster, id: string): Promise<PlanView> =>
  until(`plan ${id} to end`, STEP_MS, async () => {
    const plan = await planOf(cluster, id);
    return plan !== null && plan.state !== 'running' && plan.state !== 'planned' ? plan : null;
  });

/** Waits until the plan has moved some of its slots. Returns false if it finished first. */
export async function untilMidway(cluster: LocalCluster, before: MapView, id: string): Promise<boolean> {
  return until(`plan ${id} to be midway`, STEP_MS, async () => {
    const plan = await planOf(cluster, id);
    if (plan?.state === 'done') return { midway: false };
    return (await cluster.map()).epoch > before.epoch + 1 ? { midway: true } : null;
  }).then(({ midway }) => midway);
}

/** Returns the owner of each slot, or '' if it does not have exactly one. */
export function ownersOf(map: MapView): readonly string[] {
  const owners: string[] = new Array(SLOT_COUNT).fill('');
  const counts = new Uint8Array(SLOT_COUNT);
  for (const shard of map.shards) {
    for (const slot of slotsOf(shard.slots)) {
      counts[slot]!++;
      owners[slot] = counts[slot] === 1 ? shard.id : '';
    }
  }
  return owners;
}

/** Defects in a sequence of shard maps. All counts are zero for a correct, minimal reshard. */
export interface MapDefects {
  /** Slots that had no owner, or two, in some epoch. */
  readonly ownerless: number;
  /** Slots whose owner changed more than once. */
  readonly movedTwice: number;
  /** Slots moved between two shards that exist both before and after. */
  readonly needless: number;
  /** Slots moved in excess of the minimum. */
  readonly aboveMinimum: number;
  /** Largest final difference in slot count between two shards, minus one. */
  readonly uneven: number;
}

export const NO_DEFECTS: MapDefects = { ownerless: 0, movedTwice: 0, needless: 0, aboveMinimum: 0, uneven: 0 };

const sharesOf = (owners: readonly string[]): Map<string, number> => {
  const shares = new Map<string, number>();
  for (const owner of owners) shares.set(owner, (shares.get(owner) ?? 0) + 1);
  return shares;
};

export async function auditMaps(cluster: LocalCluster, from: MapView, to: MapView): Promise<MapDefects> {
  const first = ownersOf(from);
  const changes = new Uint8Array(SLOT_COUNT);
  const ownerless = new Set<number>();
  let owners = first;
  for (let epoch = from.epoch + 1; epoch <= to.epoch; epoch++) {
    const next = ownersOf(await cluster.map(epoch));
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      if (next[slot] === '') ownerless.add(slot);
      if (next[slot] !== owners[slot]) changes[slot]!++;
    }
    owners = next;
  }
  const staying = new Set(from.shards.map(({ id }) => id).filter((id) => to.shards.some((shard) => shard.id === id)));
  const moved = first.map((owner, slot) => [owner, owners[slot]!] as const).filter(([a, b]) => a !== b);
  const before = sharesOf(first);
  const after = sharesOf(owners);
  const least = [...before].reduce((sum, [id, share]) => sum + Math.max(0, share - (after.get(id) ?? 0)), 0);
  const shares = to.shards.map(({ id }) => after.get(id) ?? 0);
  return {
    ownerless: ownerless.size,
    movedTwice: changes.filter((count) => count > 1).length,
    needless: moved.filter(([a, b]) => staying.has(a) && staying.has(b)).length,
    aboveMinimum: moved.length - least,
    uneven: Math.max(0, Math.max(...shares) - Math.min(...shares) - 1),
  };
}

/** Lists a node's LevelDB directories, except those being deleted. */
export const enginesIn = (dataDir: string): readonly string[] =>
  readdirSync(join(dataDir, 'state')).filter((name) => name.startsWith('g'));

/** Lists the shard replicas found on disk, as in `n1/s3`. */
function shardsOnDisk(cluster: LocalCluster): readonly string[] {
  const found = new Set<string>();
  for (const node of cluster.nodes) {
    for (const name of enginesIn(node.dataDir)) {
      const group = Number(/\d+/.exec(name)?.[0] ?? Number.NaN);
      if (group !== 0) found.add(`${node.id}/s${group}`);
    }
  }
  return [...found].sort();
}

/** Waits until every node has the files of exactly the shards in `map`. */
export async function untilRetiredShardsDeleted(cluster: LocalCluster, map: MapView): Promise<void> {
  const expected = String(cluster.nodes.flatMap((node) => map.shards.map(({ id }) => `${node.id}/${id}`)).sort());
  await until(`only ${expected} on disk`, STEP_MS, async () => String(shardsOnDisk(cluster)) === expected);
}

/** Sums the key counts in the cluster status. Returns NaN if a shard has not reported. */
export const keyCount = async (cluster: LocalCluster): Promise<number> =>
  (await cluster.clusterView()).shards.reduce((sum, { keys }) => sum + (keys ?? Number.NaN), 0);
