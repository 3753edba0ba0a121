/**
 * Chooses the nodes that host replicas. In order of priority, it prefers nodes that are up, that keep the shard's fault
 * tolerance, that share no `labels.host` and no `labels.zone` with its other replicas, and that have few replicas.
 * Preferred leaders are spread evenly too.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { inSameNode } from '../../raft/transport/worker-id.ts';
import type { DrainView } from '../model/drain-check.ts';
import { LEVEL_5 } from '../model/feature-level.ts';
import { LeaderLoad } from '../model/leader-load.ts';
import { MAX_REPLICAS, MIN_REPLICAS, REPLICAS_DEFAULT } from '../model/limits.ts';
import type { MemberChange } from '../model/member-change.ts';
import {
  activeNodes,
  CONTROLLER_GROUP,
  compareNodeIds,
  countNodes,
  type GroupMembers,
  groupsOf,
  isAvoided,
  type NodeEntry,
  nodeIdsOf,
  nodesOf,
  type PlacedShard,
  type ShardEntry,
  type ShardMap,
  type ShardMember,
  shardName,
} from '../model/shard-map.ts';
import {
  chooseMembers,
  colocation,
  domainOf,
  entriesOf,
  type GroupTolerance,
  leastCrowded,
  lowestOf,
  NO_TOLERANCE,
  toleranceOn,
  tolerates,
} from './failure-domains.ts';

export type Placement =
  | { readonly ok: true; readonly shards: readonly PlacedShard[]; readonly warnings: readonly string[] }
  | { readonly ok: false; readonly missing: string };

interface PlacementRequest {
  /** The cluster's feature level. */
  readonly level: number;
  readonly nodes: readonly NodeEntry[];
  /** Existing shards, whose replicas count as node load. */
  readonly existing: readonly Pick<ShardEntry, 'members'>[];
  readonly newShards: readonly GroupId[];
  /** Null means three, or the number of nodes if that is lower. */
  readonly replicas: number | null;
  /** Desired size once there are enough nodes. Defaults to `replicas`, or three. */
  readonly desiredReplicas?: number;
  /** Nodes that the proposer sees as down. */
  readonly down?: readonly NodeId[];
  /** The source of each new shard that is split off. Its nodes win ties, since they already have the data. */
  readonly sources?: ReadonlyMap<GroupId, ShardEntry>;
  /** The tolerance that a new shard should not fall below, given its source if it is split off. */
  readonly toleranceFor?: (source: ShardEntry | undefined) => GroupTolerance;
}

export function placeShards(request: PlacementRequest): Placement {
  const { nodes } = request;
  const replicas = request.replicas ?? Math.min(REPLICAS_DEFAULT, countNodes(nodes));
  const down = nodes.filter(({ id }) => request.down?.includes(id) === true).map(({ id }) => id);
  const missing = checkReplicaCount(replicas, countNodes(nodes)) ?? checkQuorum(request, replicas, down);
  if (missing !== null) return { ok: false, missing };
  const load = new Map<NodeId, number>(nodes.map((node) => [node.id, 0]));
  for (const { members } of request.existing) for (const member of members) add(load, member.node, 1);
  const chosen = request.newShards.map((id) => {
    const source = request.sources?.get(id);
    const biased = new Map(load);
    for (const { node } of source?.members ?? []) add(biased, node, -0.5);
    const hosts = chooseNodes(request, source, replicas, biased);
    for (const node of hosts) add(load, node.id, 1);
    return { id, hosts, source };
  });
  const leaders = spreadLeaders(
    chosen.map((shard) => shard.hosts.map((node) => node.id).filter((id) => !down.includes(id))),
    new LeaderLoad(request.existing),
  );
  const desiredReplicas = request.desiredReplicas ?? request.replicas ?? REPLICAS_DEFAULT;
  const shards = chosen.map(({ id, hosts, source }, i) => ({
    id,
    members: membersOf(hosts, leaders[i]!),
    replicas: desiredReplicas,
    ...(source && { splitFrom: source.id }),
  }));
  return { ok: true, shards, warnings: warningsOf(chosen, replicas, down) };
}

function checkReplicaCount(replicas: number, nodes: number): string | null {
  if (replicas > MAX_REPLICAS) return `a shard can have at most ${MAX_REPLICAS} replicas, requested ${replicas}`;
  if (nodes < MIN_REPLICAS) {
    const shortfall = MIN_REPLICAS - nodes;
    return `a shard needs at least ${MIN_REPLICAS} nodes, the cluster has ${nodes}: ${shortfall} more needed`;
  }
  if (replicas < MIN_REPLICAS) return `a shard needs at least ${MIN_REPLICAS} replicas, requested ${replicas}`;
  if (replicas > nodes) {
    const shortfall = replicas - nodes;
    return (
      `${replicas} replicas per shard need ${replicas} nodes, the cluster has ${nodes}: ${shortfall} more ` +
      `${shortfall === 1 ? 'node' : 'nodes'} needed`
    );
  }
  return null;
}

/** A shard created without a quorum would have no leader and would block the plan. */
function checkQuorum({ nodes, newShards }: PlacementRequest, replicas: number, down: readonly NodeId[]): string | null {
  const up = countNodes(nodes.filter(({ id }) => !down.includes(id)));
  const needed = Math.floor(replicas / 2) + 1;
  if (newShards.length === 0 || up >= needed) return null;
  const are = down.length === 1 ? 'is' : 'are';
  return (
    `a new shard of ${replicas} replicas needs ${needed} nodes that are up, and there ` +
    `${up === 1 ? 'is' : 'are'} ${up}: ${down.join(', ')} ${are} down`
  );
}

const hostOf = (node: NodeEntry): string => domainOf(node, 'host');

function chooseNodes(
  { level, nodes, down = [], toleranceFor }: PlacementRequest,
  source: ShardEntry | undefined,
  size: number,
  load: ReadonlyMap<NodeId, number>,
): NodeEntry[] {
  const up = nodes.filter((node) => !down.includes(node.id));
  const keep = toleranceFor?.(source) ?? NO_TOLERANCE;
  const chosen = chooseMembers([up, nodes], load, { size, keep }, nodeChoiceAt(level));
  if (chosen === null) throw new Error(`invariant: cannot choose ${size} of ${nodes.length} nodes`);
  if (level < LEVEL_5 || source === undefined || tolerates(chosen, keep)) return chosen;
  // If one host label occurs in several zones, the choice can be worse than the nodes where the shard starts.
  const initial = entriesOf({ nodes: up }, nodesOf(source));
  return initial.length === size && tolerates(initial, keep) ? initial : chosen;
}

/** How a plan chooses the next member of a shard. The state machine runs this, so it depends on the feature level. */
export const nodeChoiceAt = (level: number): typeof leastCrowded => (level >= LEVEL_5 ? leastCrowded : leastColocated);

/** Prefers a host of its own even if that puts the majority into one zone. Null if no node is left. */
function leastColocated(
  nodes: readonly NodeEntry[],
  chosen: readonly NodeEntry[],
  load: ReadonlyMap<NodeId, number>,
): NodeEntry | null {
  const rank = (node: NodeEntry): readonly number[] => [...colocation(node, chosen), load.get(node.id) ?? 0];
  let best: NodeEntry | null = null;
  for (const node of nodes) {
    if (chosen.some((other) => other.id === node.id)) continue;
    if (best === null || comesBefore(rank(node), node, rank(best), best)) best = node;
  }
  return best;
}

function comesBefore(a: readonly number[], aNode: NodeEntry, b: readonly number[], bNode: NodeEntry): boolean {
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return a[i]! < b[i]!;
  return compareNodeIds(aNode.id, bNode.id) < 0;
}

/** Picks each shard's preferred leader greedily, then improves the choice until no single change helps. */
function spreadLeaders(hosts: readonly (readonly NodeId[])[], load: LeaderLoad): NodeId[] {
  const leastLoaded = (ids: readonly NodeId[]): NodeId =>
    ids.reduce((best, id) => {
      const difference = load.of(id) - load.of(best) || compareNodeIds(id, best);
      return difference < 0 ? id : best;
    });
  const leaders = hosts.map((ids) => {
    const first = leastLoaded(ids);
    load.add(first, 1);
    return first;
  });
  for (let changed = true; changed;) {
    changed = false;
    for (let i = 0; i < hosts.length; i++) {
      const better = leastLoaded(hosts[i]!);
      if (!load.improves(leaders[i]!, better)) continue;
      load.add(leaders[i]!, -1);
      load.add(better, 1);
      leaders[i] = better;
      changed = true;
    }
  }
  return leaders;
}

function membersOf(hosts: readonly NodeEntry[], first: NodeId): ShardMember[] {
  const others = hosts.map((node) => node.id).filter((id) => id !== first);
  return [first, ...others.sort(compareNodeIds)].map((node, i) => ({ node, replica: i + 1 }));
}

export const TWO_REPLICAS_WARNING = 'shards of two replicas take no writes as soon as one of their nodes is away';

/** These texts are stored in plan rows and must not change; see `reshard-warnings.ts`. */
function warningsOf(
  chosen: readonly { readonly id: GroupId; readonly hosts: readonly NodeEntry[] }[],
  replicas: number,
  down: readonly NodeId[],
): string[] {
  const warnings: string[] = [];
  if (chosen.length === 0) return warnings;
  const degraded = chosen.filter(({ hosts }) => hosts.some(({ id }) => down.includes(id)));
  if (degraded.length > 0) {
    const names = degraded.map(({ id }) => `s${id}`).join(', ');
    const downHosts = down.filter((id) => degraded.some(({ hosts }) => hosts.some((node) => node.id === id)));
    const are = downHosts.length === 1 ? 'is' : 'are';
    warnings.push(
      `too few nodes are up: ${names} ${degraded.length === 1 ? 'starts' : 'start'} with replicas missing, ` +
        `as ${downHosts.join(', ')} ${are} down`,
    );
  }
  if (replicas === 2) warnings.push(TWO_REPLICAS_WARNING);
  const colocated = chosen.filter(({ hosts }) => new Set(hosts.map(hostOf)).size < hosts.length);
  if (colocated.length > 0) {
    const names = colocated.map(({ id }) => `s${id}`).join(', ');
    warnings.push(`there are fewer hosts than replicas: some replicas of ${names} share a host`);
  }
  return warnings;
}

function add(counts: Map<NodeId, number>, node: NodeId, by: number): void {
  const count = counts.get(node);
  // Ignore members on nodes that are not candidates.
  if (count !== undefined) counts.set(node, count + by);
}

const replicaCountCache = new WeakMap<ShardMap, ReadonlyMap<NodeId, number>>();

/** Counts shard replicas per node, cached per map. Controller replicas are small and are ignored. */
export function replicaCounts(map: ShardMap): ReadonlyMap<NodeId, number> {
  const known = replicaCountCache.get(map);
  if (known !== undefined) return known;
  const load = new Map<NodeId, number>(map.nodes.map((node) => [node.id, 0]));
  for (const [group, { members, joining }] of groupsOf(map)) {
    if (group === CONTROLLER_GROUP) continue;
    for (const { node } of [...members, ...joining]) load.set(node, (load.get(node) ?? 0) + 1);
  }
  replicaCountCache.set(map, load);
  return load;
}

/** The tolerance of a group while all of its members work. */
export const toleranceOfGroup = (map: ShardMap, group: Pick<GroupMembers, 'members'>): GroupTolerance =>
  toleranceOn(entriesOf(map, nodesOf(group)));

/** Returns what the keys of a new shard tolerate before the plan: as much as its source, or else as the weakest shard. */
export function toleranceBeforePlan(map: ShardMap): (source: ShardEntry | undefined) => GroupTolerance {
  let weakest: GroupTolerance | undefined;
  return (source) => {
    if (source !== undefined) return toleranceOfGroup(map, source);
    weakest ??= lowestOf(map.shards.map((shard) => toleranceOfGroup(map, shard)));
    return weakest;
  };
}

/**
 * The workers that may receive a replica of the group, regardless of their health.
 * @param leaving members that the same change removes. Another worker of their nodes may take their place.
 */
export function eligibleNodes(map: ShardMap, group: GroupMembers, leaving: readonly NodeId[] = []): NodeEntry[] {
  const staying = [...group.members, ...group.joining].filter(({ node }) => !leaving.includes(node));
  const isTaken = (id: NodeId): boolean => leaving.includes(id) || staying.some(({ node }) => inSameNode(node, id));
  return activeNodes(map).filter(({ id }) => !isTaken(id) && !isAvoided(group, id));
}

/**
 * What `checkDrain` needs to know about a map.
 * @param plannedSizes by shard, the number of replicas that a running plan is about to give it
 * @param changes the membership changes in flight
 */
export const drainViewOf = (
  map: ShardMap,
  isRunning: DrainView['isRunning'],
  plannedSizes: ReadonlyMap<GroupId, number> = new Map(),
  changes: readonly MemberChange[] = [],
): DrainView => ({
  nodes: nodeIdsOf(activeNodes(map)),
  isRunning,
  groups: map.shards.map((shard) => ({
    name: shardName(shard.id),
    members: nodesOf(shard),
    target: changes.find(({ group }) => group === shard.id)?.target.map(({ node }) => node),
    size: Math.max(shard.members.length, plannedSizes.get(shard.id) ?? 0),
  })),
});
