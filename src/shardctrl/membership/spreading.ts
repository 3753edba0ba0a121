/** Chooses the changes that spread replicas over hosts, zones and nodes, and preferred leaders over nodes. */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { nodeOfWorker } from '../../raft/transport/worker-id.ts';
import { LeaderLoad } from '../model/leader-load.ts';
import { MAX_REPLICAS } from '../model/limits.ts';
import type { MemberProposal } from '../model/member-change.ts';
import {
  activeNodes,
  CONTROLLER_GROUP,
  compareNodeIds,
  type GroupMembers,
  groupsOf,
  hasReplicaOn,
  isAvoided,
  type NodeEntry,
  type ShardEntry,
  type ShardMap,
} from '../model/shard-map.ts';
import {
  crowding,
  DOMAIN_LABELS,
  type GroupTolerance,
  highestOf,
  leastCrowded,
  lowestOf,
  sharesNode,
  toleranceOn,
  tolerates,
} from '../planner/failure-domains.ts';
import { eligibleNodes, replicaCounts, toleranceOfGroup } from '../planner/placement.ts';
import type { Headroom } from './headroom.ts';
import type { MoveLimits } from './move-limits.ts';

/** The inputs for choosing the node of a replica. */
export interface PlacementView {
  readonly map: ShardMap;
  readonly healthy: (node: NodeId) => boolean;
  /** Healthy nodes to avoid because they are stopping, or a learner recently failed or is lagging there. */
  readonly backedOff?: ReadonlySet<NodeId>;
  /** Groups that may never finish a change. Spreading neither moves them nor waits for them. */
  readonly stuck?: ReadonlySet<GroupId>;
  /** Without it, the nodes' resources are unlimited. */
  readonly headroom?: Headroom | undefined;
}

const isAvailable = ({ healthy, backedOff }: PlacementView, node: NodeId): boolean =>
  healthy(node) && backedOff?.has(node) !== true;

/** True if the node can take a replica of the group now. */
export const canTake = (view: PlacementView, node: NodeId, group: GroupId): boolean =>
  isAvailable(view, node) && view.headroom?.fits(node, group) !== false;

/** A group with an unhealthy member is left to rebuilds, since moving another member would put its majority at risk. */
const isMovable = ({ healthy, stuck }: PlacementView, group: GroupId, { members }: GroupMembers): boolean =>
  !stuck?.has(group) && members.every(({ node }) => healthy(node));

/**
 * The tolerance that spreading must keep for a group on `members`. The controller may give up a tolerance that no shard
 * has, for example a second failed host in return for a first failed zone.
 */
export function toleranceToSpreadWith(map: ShardMap, group: GroupId, members: readonly NodeEntry[]): GroupTolerance {
  const present = toleranceOn(members);
  if (group !== CONTROLLER_GROUP || present.host < 2) return present;
  const ofShards = map.shards.map((shard) => toleranceOfGroup(map, shard));
  return lowestOf([present, highestOf([{ node: 1, host: 1, zone: 1 }, ...ofShards])]);
}

/** A change of preferred leader that evens out leadership among the healthy nodes, or null. */
export function nextLeaderChange(
  map: ShardMap,
  healthy: (node: NodeId) => boolean = () => true,
): { readonly group: GroupId; readonly node: NodeId } | null {
  const load = new LeaderLoad(map.shards);
  for (const shard of map.shards) {
    if (shard.pinned) continue;
    const better = shard.members.find(({ node }) => load.improves(shard.members[0]!.node, node) && healthy(node));
    if (better !== undefined) return { group: shard.id, node: better.node };
  }
  return null;
}

/**
 * The maps that need no move, with the unavailable nodes and the measurement for which that holds. With zones of unequal
 * size, the same fruitless search would otherwise run every second.
 */
const evenMaps = new WeakMap<ShardMap, { readonly unavailable: string; readonly capacity: unknown }>();

/**
 * The next replica move that improves the spread, or null. The limits only choose among the best moves: a worse one that
 * could start at once might have to be undone later.
 */
export function nextSpreadMove(view: PlacementView, limits: MoveLimits): MemberProposal | null {
  const { map, headroom } = view;
  const unavailable = map.nodes.flatMap(({ id }) => (isAvailable(view, id) ? [] : id)).join();
  const even = evenMaps.get(map);
  if (even?.unavailable === unavailable && even.capacity === headroom?.capacity) return null;
  for (const moves of [
    colocationMoves(view),
    balancingMoves(view, limits, 'workers'),
    balancingMoves(view, limits, 'nodes'),
  ]) {
    let isDue = false;
    for (const move of moves) {
      if (limits.mayStart(move)) return move;
      isDue = true;
    }
    if (isDue) return null;
  }
  evenMaps.set(map, { unavailable, capacity: headroom?.capacity });
  return null;
}

/**
 * Moves the replicas that share a host or zone with another although a better node exists, for example after nodes
 * joined. This outranks even counts, so the only node of a zone may get a replica of every shard. Each such move reduces
 * crowding and count balancing never increases it, so spreading terminates. No move lowers the fault tolerance.
 */
export function* colocationMoves(view: PlacementView): Generator<MemberProposal> {
  const { map } = view;
  // A group may need several moves, and can start only the first. Later groups see the load after all of them, as they
  // would in sequence. Otherwise too many would leave the same node, which would then need replicas back.
  const load = new Map(replicaCounts(map));
  const byId = new Map(map.nodes.map((node) => [node.id, node]));
  for (const [group, members] of groupsOf(map)) {
    if (!isMovable(view, group, members)) continue;
    const candidates = (): NodeEntry[] => eligibleNodes(map, members).filter(({ id }) => canTake(view, id, group));
    // The newest replica leaves last, since an operator may have placed it deliberately.
    const newest = Math.max(MAX_REPLICAS, ...members.members.map(({ replica }) => replica));
    const kept = members.members.find(({ replica }) => replica === newest)?.node;
    const rank = ({ id }: NodeEntry): number => (id === kept ? -1 : load.get(id)!);
    let hosts = members.members.flatMap(({ node }) => byId.get(node) ?? []);
    for (let isFirst = true; ; isFirst = false) {
      hosts.sort((a, b) => rank(b) - rank(a));
      const move = isolatingMove(map, group, hosts, candidates, load);
      if (move === null) break;
      const { from, to } = move;
      const cause = `${to.id} gives better host and zone isolation than ${from.id}`;
      if (isFirst) yield { group, add: [to.id], remove: [from.id], cause };
      if (group === CONTROLLER_GROUP) break;
      load.set(from.id, load.get(from.id)! - 1).set(to.id, load.get(to.id)! + 1);
      hosts = hosts.map((node) => (node === from ? to : node));
    }
  }
}

/** Moves the first of `hosts` for which a candidate gives better isolation. Null if there is none. */
function isolatingMove(
  map: ShardMap,
  group: GroupId,
  hosts: readonly NodeEntry[],
  candidates: () => readonly NodeEntry[],
  load: ReadonlyMap<NodeId, number>,
): { readonly from: NodeEntry; readonly to: NodeEntry } | null {
  for (const from of hosts) {
    const others = hosts.filter((node) => node !== from);
    const before = crowding(from, others);
    if (before === 0) continue;
    // A node without a label only counts as a domain of its own, and may well be in the same one, as while the nodes gain
    // their labels one by one. That is no reason to give it more than its share.
    const isLabelled = ({ labels }: NodeEntry): boolean =>
      DOMAIN_LABELS.every((label) => label in labels || !(label in from.labels));
    const mayGrow = (to: NodeEntry): boolean =>
      group === CONTROLLER_GROUP || isLabelled(to) || load.get(to.id)! <= load.get(from.id)!;
    const better = candidates().filter((to) => mayGrow(to) && !sharesNode(to, others) && crowding(to, others) < before);
    if (better.length === 0) continue;
    const keep = toleranceToSpreadWith(map, group, hosts);
    const to = leastCrowded(better, others, load, { size: hosts.length, keep })!;
    if (tolerates([...others, to], keep)) return { from, to };
  }
  return null;
}

/**
 * The moves that even out replica counts: to the emptiest workers that can take a replica, from the fullest that can give
 * them one.
 *
 * Among `workers`, the counts must differ by at least two. That alone can leave a node empty while every worker of the
 * others has one replica. Among `nodes`, a difference of one is therefore enough, if the source's node still has more
 * replicas per worker afterwards than the destination's node had before. Such a move leaves the workers no less even, and
 * lowers the sum of replicas * (replicas - 1) / workers over the nodes, so the moves end.
 */
function* balancingMoves(
  view: PlacementView,
  limits: MoveLimits,
  among: 'workers' | 'nodes',
): Generator<MemberProposal> {
  const { map, headroom } = view;
  const load = replicaCounts(map);
  const totals = nodeTotals(map);
  if (among === 'nodes' && totals.values().every(({ workers }) => workers === 1)) return;
  const perWorker = ({ id }: NodeEntry, change = 0): number => {
    const { replicas, workers } = totals.get(nodeOfWorker(id))!;
    return (replicas + change) / workers;
  };
  const nameOf = ({ id }: NodeEntry): string => (among === 'nodes' ? nodeOfWorker(id) : id);
  const by = (a: NodeEntry, b: NodeEntry): number =>
    load.get(a.id)! - load.get(b.id)! || perWorker(a) - perWorker(b) || compareNodeIds(a.id, b.id);
  const nodes = activeNodes(map).toSorted(by);
  const byId = new Map(map.nodes.map((node) => [node.id, node]));
  const shardsOn = shardsByAge(map);
  let toMax = Number.POSITIVE_INFINITY;
  for (const to of nodes.filter(({ id }) => isAvailable(view, id))) {
    if (load.get(to.id)! > toMax) return;
    let fromMin = load.get(to.id)! + (among === 'workers' ? 2 : 1);
    donors: for (const from of nodes.toReversed()) {
      if (load.get(from.id)! < fromMin) break;
      if (among === 'nodes' && perWorker(from, -1) <= perWorker(to)) continue;
      // Even counts are not worth filling a small disk from a large one. The destination must keep the space to double its
      // data, or as much of it as the source has.
      const margin = Math.min(1, headroom?.marginOf(from.id) ?? 1);
      for (const shard of shardsOn.get(from.id) ?? []) {
        if (hasReplicaOn(shard, to.id) || isAvoided(shard, to.id) || !isMovable(view, shard.id, shard)) continue;
        const others = shard.members.flatMap(({ node }) => (node !== from.id && byId.get(node)) || []);
        if (sharesNode(to, others) || crowding(to, others) > crowding(from, others)) continue;
        if (!tolerates([...others, to], toleranceOn([...others, from]))) continue;
        if (!canTake(view, to.id, shard.id) || headroom?.lacks(to.id, shard.id, margin)) continue;
        [toMax, fromMin] = [load.get(to.id)!, load.get(from.id)!];
        yield {
          group: shard.id,
          add: [to.id],
          remove: [from.id],
          cause: `${nameOf(to)} has fewer replicas than ${nameOf(from)}`,
        };
        if (!limits.mayReceive(to.id)) break donors;
      }
    }
  }
}

/** By node, the number of its workers that are not being drained, and of their replicas. */
function nodeTotals(map: ShardMap): Map<NodeId, { workers: number; replicas: number }> {
  const load = replicaCounts(map);
  const totals = new Map<NodeId, { workers: number; replicas: number }>();
  for (const { id } of activeNodes(map)) {
    const total = totals.getOrInsert(nodeOfWorker(id), { workers: 0, replicas: 0 });
    total.workers++;
    total.replicas += load.get(id)!;
  }
  return totals;
}

/** The shards on each node. The oldest replica comes first, since an operator may have placed a recent one deliberately. */
function shardsByAge(map: ShardMap): Map<NodeId, ShardEntry[]> {
  const replicas = map.shards.flatMap((shard) => shard.members.map((member) => ({ shard, ...member })));
  const shardsOn = new Map<NodeId, ShardEntry[]>(map.nodes.map(({ id }) => [id, []]));
  for (const { shard, node } of replicas.sort((a, b) => a.replica - b.replica)) shardsOn.get(node)?.push(shard);
  return shardsOn;
}
