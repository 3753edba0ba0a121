/**
 * Chooses the next automatic membership change. In order of priority: move replicas off draining nodes, bring groups to
 * their desired size, and spread replicas over hosts, zones and nodes.
 */
import type { GroupId, NodeId } from '../../raft/index.js';
import {
  CONTROLLER_GROUP,
  type GroupMembers,
  groupsOf,
  type NodeEntry,
  type ShardEntry,
  type ShardMap,
  shardName,
} from '../model/shard-map.js';
import { bestNode, colocation, compareNodeIds, controllerSize, REPLICAS_DEFAULT } from './placement.js';

export interface MemberProposal {
  readonly group: GroupId;
  readonly add: readonly NodeId[];
  readonly remove: readonly NodeId[];
  /** Present if the change replaces a replica on a down node. */
  readonly rebuild?: true;
  readonly cause: string;
}

export interface RepairView {
  readonly map: ShardMap;
  /** Groups that have a membership change in flight or are about to be retired. */
  readonly busy: ReadonlySet<GroupId>;
  readonly healthy: (node: NodeId) => boolean;
  /** Healthy nodes to avoid because a learner recently failed or is lagging there. */
  readonly backedOff?: ReadonlySet<NodeId>;
  readonly noPlanRunning: boolean;
}

export function nextRepair(input: RepairView): MemberProposal | null {
  const view = { ...input, healthy: memoizeByNode(input.healthy) };
  return nextDrainStep(view) ?? nextResize(view) ?? nextSpreadMove(view);
}

/** Caches a liveness lookup for one pass over all groups, which may repeat it thousands of times. */
export function memoizeByNode<T>(lookup: (node: NodeId) => T): (node: NodeId) => T {
  const cache = new Map<NodeId, { readonly value: T }>();
  return (node) => {
    const known = cache.get(node) ?? { value: lookup(node) };
    cache.set(node, known);
    return known.value;
  };
}

/** Counts the shards for which each node is the preferred leader. */
export function preferredLeaderCounts(map: ShardMap): Map<NodeId, number> {
  const counts = new Map<NodeId, number>(map.nodes.map((node) => [node.id, 0]));
  for (const { members } of map.shards) {
    const first = members[0]?.node;
    if (first !== undefined) counts.set(first, (counts.get(first) ?? 0) + 1);
  }
  return counts;
}

/** A change of preferred leader that evens out leadership, or null. */
export function nextLeaderChange(view: RepairView): { readonly group: GroupId; readonly node: NodeId } | null {
  const { map, busy, noPlanRunning } = view;
  if (!noPlanRunning || busy.size > 0 || map.draining.length > 0 || !map.nodes.every((node) => view.healthy(node.id)))
    return null;
  const counts = preferredLeaderCounts(map);
  for (const shard of map.shards) {
    if (shard.pinned) continue;
    const leads = counts.get(shard.members[0]!.node)!;
    const better = shard.members.find(({ node }) => counts.get(node)! + 2 <= leads);
    if (better !== undefined) return { group: shard.id, node: better.node };
  }
  return null;
}

/** Draining nodes that have no replicas left in the map. */
export const drainedNodes = (map: ShardMap): readonly NodeId[] =>
  map.draining.filter((node) => !groupsOf(map).some(([, group]) => hasReplicaOn(group, node)));

const hasReplicaOn = ({ members, joining }: GroupMembers, node: NodeId): boolean =>
  [...members, ...joining].some((member) => member.node === node);

const isMember = ({ members }: GroupMembers, node: NodeId): boolean => members.some((member) => member.node === node);

export const hasMajority = (nodes: readonly NodeId[], healthy: (node: NodeId) => boolean): boolean =>
  nodes.filter(healthy).length * 2 > nodes.length;

export const nodesOf = ({ members }: GroupMembers): readonly NodeId[] => members.map((member) => member.node);

const desiredSize = (group: GroupId, { replicas }: GroupMembers, nodes: number): number =>
  group === CONTROLLER_GROUP ? controllerSize(nodes) : Math.min(replicas, nodes);

const activeNodes = ({ nodes, draining }: ShardMap): readonly NodeEntry[] =>
  nodes.filter((node) => !draining.includes(node.id));

const replicaCountCache = new WeakMap<ShardMap, ReadonlyMap<NodeId, number>>();

/** Counts shard replicas per node, cached per map. Controller replicas are small and are ignored. */
function replicaCounts(map: ShardMap): ReadonlyMap<NodeId, number> {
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

/** The best node for a new replica that replaces the one on `without`, if given. Null if no node is available. */
export function placeReplica(view: RepairView, group: GroupMembers, without: NodeId | null): NodeId | null {
  const { map, healthy, backedOff } = view;
  const stay = map.nodes.filter((node) => node.id !== without && hasReplicaOn(group, node.id));
  const candidates = eligibleNodes(map, group).filter((node) => healthy(node.id) && backedOff?.has(node.id) !== true);
  return bestNode(candidates, stay, replicaCounts(map))?.id ?? null;
}

/** Nodes that may receive a replica of the group, regardless of their health. */
const eligibleNodes = (map: ShardMap, group: GroupMembers): readonly NodeEntry[] =>
  activeNodes(map).filter((node) => !hasReplicaOn(group, node.id) && !group.avoids.includes(node.id));

function nextDrainStep(view: RepairView): MemberProposal | null {
  const { map, busy, healthy } = view;
  for (const node of map.draining) {
    for (const [group, members] of groupsOf(map)) {
      // A group without a quorum cannot change and must not block the others.
      if (busy.has(group) || !isMember(members, node) || !hasMajority(nodesOf(members), healthy)) continue;
      const cause = `${node} is being drained`;
      const rest = nodesOf(members).filter((other) => other !== node);
      if (rest.length >= desiredSize(group, members, activeNodes(map).length)) {
        if (!hasMajority(rest, healthy)) continue;
        return { group, add: [], remove: [node], cause };
      }
      // Use an excluded node rather than block the drain forever.
      const relaxed = eligibleNodes(map, members).length === 0 ? { ...members, avoids: [] } : members;
      const to = placeReplica(view, relaxed, node);
      if (to !== null) return { group, add: [to], remove: [node], cause };
      // The controller can regain its fifth member later: four tolerate as many failures as three.
      if (group === CONTROLLER_GROUP && rest.length >= REPLICAS_DEFAULT && hasMajority(rest, healthy))
        return { group, add: [], remove: [node], cause };
    }
  }
  return null;
}

function nextResize(view: RepairView): MemberProposal | null {
  const { map, busy, healthy } = view;
  for (const [group, members] of groupsOf(map)) {
    if (busy.has(group) || !hasMajority(nodesOf(members), healthy)) continue;
    const candidates = activeNodes(map).filter(
      (node) => hasReplicaOn(members, node.id) || !members.avoids.includes(node.id),
    );
    const size = desiredSize(group, members, candidates.length);
    if (members.members.length < size) {
      const to = placeReplica(view, members, null);
      if (to !== null)
        return {
          group,
          add: [to],
          remove: [],
          cause: `adding replica ${members.members.length + 1} of ${size} on ${to}`,
        };
    }
    // The controller shrinks when fewer than five nodes remain.
    if (group === CONTROLLER_GROUP && members.members.length > size) {
      const leaves = nodesOf(members).find((node) => !healthy(node)) ?? nodesOf(members).at(-1)!;
      const rest = nodesOf(members).filter((node) => node !== leaves);
      if (hasMajority(rest, healthy))
        return { group, add: [], remove: [leaves], cause: `shrinking to ${size} members` };
    }
  }
  return null;
}

/** Cached per map: with zones of unequal size, the same fruitless search would otherwise run every second. */
const spreadCache = new WeakMap<ShardMap, { readonly backedOff: string; readonly change: MemberProposal | null }>();

/** The next replica move that improves the spread, or null. `backedOff` nodes receive no replicas. */
function nextSpreadMove(view: RepairView): MemberProposal | null {
  const { map, busy, healthy, noPlanRunning, backedOff = new Set() } = view;
  if (!noPlanRunning || busy.size > 0 || map.draining.length > 0 || !map.nodes.every((node) => healthy(node.id)))
    return null;
  const names = JSON.stringify([...backedOff]);
  const known = spreadCache.get(map);
  if (known?.backedOff === names) return known.change;
  const change = balanceCounts(map, backedOff);
  spreadCache.set(map, { backedOff: names, change });
  return change;
}

function balanceCounts(map: ShardMap, backedOff: ReadonlySet<NodeId>): MemberProposal | null {
  const apart = reduceColocation(map, backedOff);
  if (apart !== null) return apart;
  const load = replicaCounts(map);
  const by = (a: NodeEntry, b: NodeEntry): number => load.get(a.id)! - load.get(b.id)! || compareNodeIds(a.id, b.id);
  const nodes = [...map.nodes].sort(by);
  for (const to of nodes) {
    if (backedOff.has(to.id)) continue;
    for (const from of [...nodes].reverse()) {
      if (load.get(from.id)! - load.get(to.id)! < 2) break;
      // Move the oldest replica, since an operator may have placed a recent one deliberately.
      let [shard, since]: [ShardEntry | undefined, number] = [undefined, Number.POSITIVE_INFINITY];
      for (const entry of map.shards) {
        const own = entry.members.find(({ node }) => node === from.id);
        if (own === undefined || own.replica >= since || hasReplicaOn(entry, to.id) || entry.avoids.includes(to.id))
          continue;
        if (keepsIsolation(map, entry, from, to)) [shard, since] = [entry, own.replica];
      }
      if (shard === undefined) continue;
      return { group: shard.id, add: [to.id], remove: [from.id], cause: `${to.id} has fewer replicas than ${from.id}` };
    }
  }
  return null;
}

/**
 * Finds a replica that shares a host or zone with another although a better node exists, for example after nodes
 * joined. Each such move reduces colocation and count balancing never increases it, so spreading terminates.
 */
function reduceColocation(map: ShardMap, backedOff: ReadonlySet<NodeId>): MemberProposal | null {
  const load = replicaCounts(map);
  const byId = new Map(map.nodes.map((node) => [node.id, node]));
  for (const [group, members] of groupsOf(map)) {
    // Oldest first, since an operator may have placed a recent one deliberately.
    const byAge = [...members.members].sort((a, b) => a.replica - b.replica);
    const hosts = byAge.flatMap(({ node }) => byId.get(node) ?? []);
    const candidates = eligibleNodes(map, members).filter((node) => !backedOff.has(node.id));
    if (candidates.length === 0) continue;
    for (const from of hosts) {
      const others = hosts.filter((node) => node !== from);
      const [host, zone] = colocation(from, others);
      if (host + zone === 0) continue;
      // Without this limit, a single node in a new zone would receive a replica of every shard.
      const isNoBusier = ({ id }: NodeEntry): boolean => load.get(id)! <= load.get(from.id)!;
      const to = bestNode(group === CONTROLLER_GROUP ? candidates : candidates.filter(isNoBusier), others, load);
      if (to === null) continue;
      const [hostAfter, zoneAfter] = colocation(to, others);
      if (hostAfter > host || (hostAfter === host && zoneAfter >= zone)) continue;
      return {
        group,
        add: [to.id],
        remove: [from.id],
        cause: `${to.id} gives better host and zone isolation than ${from.id}`,
      };
    }
  }
  return null;
}

/** True if moving the replica does not increase colocation. */
function keepsIsolation(map: ShardMap, group: GroupMembers, from: NodeEntry, to: NodeEntry): boolean {
  const others = map.nodes.filter((node) => node.id !== from.id && isMember(group, node.id));
  const [hostBefore, zoneBefore] = colocation(from, others);
  const [hostAfter, zoneAfter] = colocation(to, others);
  return hostAfter < hostBefore || (hostAfter === hostBefore && zoneAfter <= zoneBefore);
}

/** Returns why the node cannot be drained, or null if it can. */
export function checkDrain(map: ShardMap, node: NodeId, rules: number): string | null {
  const left = activeNodes(map).filter((entry) => entry.id !== node).length;
  // Shards on other nodes count too, since they may have to leave another draining node.
  const tooLarge = map.shards.filter(
    (shard) => (rules > 2 || hasReplicaOn(shard, node)) && shard.members.length > left,
  );
  if (tooLarge.length === 0) return null;
  const names = tooLarge.map((shard) => shardName(shard.id)).join(', ');
  const largest = Math.max(...tooLarge.map((shard) => shard.members.length));
  const shortfall = largest - left;
  return `${names} ${tooLarge.length === 1 ? 'has' : 'have'} ${largest} replicas, and only ${left} ${left === 1 ? 'node' : 'nodes'} would be left: add ${shortfall} more ${shortfall === 1 ? 'node' : 'nodes'} first, or remove a replica from each`;
}
