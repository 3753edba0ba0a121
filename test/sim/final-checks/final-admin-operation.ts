/**
 * Ends some runs with an admin operation that must complete. During the fault phase a stuck operation goes unnoticed,
 * because the next crash or map change restarts it.
 */

import type { SeededRandom } from '../../../src/seeded-random.ts';
import { countSlots, formatSlots, normalizeSlots, type ShardMap, shardName } from '../../../src/shardctrl/index.ts';
import { submitAdmin, TIMEOUT_MS } from '../cluster/admin-calls.ts';
import { newestMap } from '../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS, type RunContext } from '../cluster/run-context.ts';

const PROBABILITY = 0.3;
/** Probability of draining two nodes in the rare clusters that are large enough. */
const TWO_DRAINS = 0.6;
/** Long enough for several controller requests to fail. */
const ISOLATION_MS = 3_000;
/** A slower merge finishes after the partition heals. */
const MERGE_MS = 15_000;

type Operation = (run: RunContext, map: ShardMap, random: SeededRandom) => Promise<void>;

/** Returns false if this run draws no operation. */
export async function runFinalAdminOperation(run: RunContext): Promise<boolean> {
  const { cluster, fail } = run;
  const map = newestMap(cluster.nodes)!;
  const random = run.random.fork('last order');
  const operation = drawOperation(run, map, random);
  if (operation === null) return false;
  await operation(run, map, random);
  if (!(await settles(run))) fail(`final admin operation ${operation.name} did not complete: ${cluster.describe()}`);
  return true;
}

/**
 * Waits until the cluster has settled. With small batches, a merge of all shards has a hundred batches or more, and on
 * slow disks each takes a second. So the time limit restarts whenever the largest shard has gained slots.
 */
async function settles({ cluster, until }: RunContext): Promise<boolean> {
  const mostSlots = (): number => Math.max(...newestMap(cluster.nodes)!.shards.map(({ slots }) => countSlots(slots)));
  while (!cluster.isSettled()) {
    const before = mostSlots();
    if (!(await until(() => cluster.isSettled() || mostSlots() > before, RECOVERY_TIMEOUT_MS))) return false;
  }
  return true;
}

function drawOperation(run: RunContext, map: ShardMap, random: SeededRandom): Operation | null {
  const { nodes, shards } = map;
  if (failedReplicas(run, map).length > 0) return removeCorruptReplica;
  if (nodes.some(({ id }) => run.cluster.node(id).diskFault !== 'none')) return null;
  const needed = Math.max(3, ...shards.map(({ members }) => members.length));
  if (nodes.length >= needed + 2 && random.chance(TWO_DRAINS)) return drainTwo;
  if (!random.chance(PROBABILITY)) return null;
  return shards.every(({ members }) => members.length >= 3) && random.chance(0.5) ? removeAndIsolate : mergeSlots;
}

/** Returns the corrupt replicas that their shards can spare. */
const failedReplicas = (
  { cluster }: RunContext,
  { shards }: ShardMap,
): { readonly shard: number; readonly node: string }[] =>
  shards.flatMap(({ id: shard, members }) =>
    members.flatMap(({ node }) =>
      members.length >= 3 && cluster.node(node).node?.host.unopenedGroups().includes(shard) ? [{ shard, node }] : [],
    ),
  );

/** Removes a replica that failed to open, as an operator would. Its node must then clean it up. */
async function removeCorruptReplica(run: RunContext, map: ShardMap, random: SeededRandom): Promise<void> {
  const { shard, node } = random.pick(failedReplicas(run, map));
  await removeMember(run, shard, node);
}

const isRemoved = ({ cluster }: RunContext, shard: number, node: string): boolean =>
  !cluster.node(node).node!.maps.membersOf(shard).includes(node);

/** Removes a member and waits until its own node's map shows that. */
export async function removeMember(run: RunContext, shard: number, node: string): Promise<void> {
  const begun = await submitAdmin(run, (admin) => [
    admin.changeMembers({ id: shardName(shard), add: [], remove: [node] }, TIMEOUT_MS),
  ]);
  if (begun && !(await run.until(() => isRemoved(run, shard, node), RECOVERY_TIMEOUT_MS)))
    run.fail(`${node} stays a member of ${shardName(shard)}`);
}

/** Drains the fullest node and the emptiest one, which would otherwise be the best destination. */
async function drainTwo(run: RunContext, { nodes, shards }: ShardMap): Promise<void> {
  const { cluster, fail, until } = run;
  const load = (id: string): number => shards.filter(({ members }) => members.some(({ node }) => node === id)).length;
  const ids = nodes.map(({ id }) => id).sort((a, b) => load(a) - load(b));
  const leaving = [ids.at(-1)!, ids[0]!];
  if (!(await submitAdmin(run, (admin) => leaving.map((id) => admin.removeNode({ id }, TIMEOUT_MS))))) return;
  const left = (id: string): boolean =>
    cluster.removedNodes().includes(id) && cluster.node(id).engines.names().length === 0;
  if (!(await until(() => leaving.every(left), RECOVERY_TIMEOUT_MS)))
    fail(`${leaving} were not both removed with empty disks: ${cluster.describe()}`);
}

/**
 * Moves one slot of every shard, including the destination's own, to one shard. Sometimes then merges all shards by key
 * count, although most slots are empty.
 */
async function mergeSlots(run: RunContext, { shards }: ShardMap, random: SeededRandom): Promise<void> {
  const owners = shards.filter(({ slots }) => slots.length > 0);
  const slots = formatSlots(normalizeSlots(owners.map(({ slots: [range] }) => [range![0], range![0]])));
  const to = shardName(random.pick(owners).id);
  await submitAdmin(run, (admin) => [admin.move({ slots, to, dry_run: false }, TIMEOUT_MS)]);
  if (random.chance(0.5) && (await run.until(() => run.cluster.isControllerIdle(), RECOVERY_TIMEOUT_MS)))
    await submitAdmin(run, (admin) => [
      admin.reshard({ shards: 1, by: 'keys', dry_run: false, max_pause_ms: TIMEOUT_MS }, TIMEOUT_MS),
    ]);
}

/**
 * Isolates a node as it learns of its removal from a shard, so that it cannot confirm it. It must keep retrying without
 * a newer map, and cope with the shard being retired in the meantime.
 */
async function removeAndIsolate(run: RunContext, { shards }: ShardMap, random: SeededRandom): Promise<void> {
  const { cluster, network, until } = run;
  const shard = shards.at(-1)!;
  const { node } = random.pick(shard.members);
  const unsubscribe = cluster.node(node).node!.maps.onChange(() => {
    if (isRemoved(run, shard.id, node)) network.isolate(node, cluster.nodes);
  });
  await removeMember(run, shard.id, node);
  unsubscribe();
  await until(() => false, ISOLATION_MS);
  if (shards.length > 1 && random.chance(0.5)) {
    await submitAdmin(run, (admin) => [
      admin.reshard({ shards: shards.length - 1, dry_run: false, max_pause_ms: TIMEOUT_MS }, TIMEOUT_MS),
    ]);
    await until(() => newestMap(cluster.nodes)!.shards.length < shards.length, MERGE_MS);
  }
  network.heal();
}
