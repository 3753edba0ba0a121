/** Chooses the changes that spread replicas over hosts, zones and nodes, and preferred leaders over nodes. */

import type { GroupId, NodeId } from '../../raft/index.js';
import { MAX_REPLICAS } from '../model/limits.js';
import type { MemberProposal } from '../model/member-change.js';
import {
  CONTROLLER_GROUP,
  compareNodeIds,
  type GroupMembers,
  groupsOf,
  hasReplicaOn,
  isMember,
  type NodeEntry,
  preferredLeaderCounts,
  type ShardEntry,
  type ShardMap,
} from '../model/shard-map.js';
import { bestNode, colocation, eligibleNodes, replicaCounts } from '../planner/placement.js';
import type { MoveLimits } from './move-limits.js';

/** A change of preferred leader that evens out leadership, or null. */
export function nextLeaderChange(map: ShardMap): { readonly group: GroupId; readonly node: NodeId } | null {
  const counts = preferredLeaderCounts(map);
  for (const shard of map.shards) {
    if (shard.pinned) continue;
    const leads = counts.get(shard.members[0]!.node)!;
    const better = shard.members.find(({ node }) => counts.get(node)! + 2 <= leads);
    if (better !== undefined) return { group: shard.id, node: better.node };
  }
  return null;
}

/**
 * The maps that need no move, with the nodes that were backed off. With zones of unequal size, the same fruitless search
 * would otherwise run every second.
 */
const evenMaps = new WeakMap<ShardMap, string>();

/**
 * The next replica move that improves the spread, or null. `backedOff` nodes receive no replicas. The limits only
 * choose among the best moves: a worse one that could start at once might have to be undone later.
 */
export function nextSpreadMove(
  map: ShardMap,
  backedOff: ReadonlySet<NodeId>,
  limits: MoveLimits,
): MemberProposal | null {
  const names = JSON.stringify([...backedOff]);
  if (evenMaps.get(map) === names) return null;
  for (const moves of [colocationMoves(map, backedOff), balancingMoves(map, backedOff, limits)]) {
    let isDue = false;
    for (const move of moves) {
      if (limits.mayStart(move)) return move;
      isDue = true;
    }
    if (isDue) return null;
  }
  evenMaps.set(map, names);
  return null;
}

/**
 * Moves the replicas that share a host or zone with another although a better node exists, for example after nodes
 * joined. Each such move reduces colocation and count balancing never increases it, so spreading terminates.
 */
function* colocationMoves(map: ShardMap, backedOff: ReadonlySet<NodeId>): Generator<MemberProposal> {
  // A group may need several moves, and can start only the first. Later groups see the load after all of them, as they
  // would in sequence. Otherwise too many would leave the same node, which would then need replicas back.
  const load = new Map(replicaCounts(map));
  const byId = new Map(map.nodes.map((node) => [node.id, node]));
  for (const [group, members] of groupsOf(map)) {
    const candidates = (): NodeEntry[] => eligibleNodes(map, members).filter((node) => !backedOff.has(node.id));
    // The newest replica leaves last, since an operator may have placed it deliberately.
    const newest = Math.max(MAX_REPLICAS, ...members.members.map(({ replica }) => replica));
    const kept = members.members.find(({ replica }) => replica === newest)?.node;
    const rank = ({ id }: NodeEntry): number => (id === kept ? -1 : load.get(id)!);
    let hosts = members.members.flatMap(({ node }) => byId.get(node) ?? []);
    for (let isFirst = true; ; isFirst = false) {
      hosts.sort((a, b) => rank(b) - rank(a));
      const move = isolatingMove(hosts, candidates, load, group === CONTROLLER_GROUP);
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
  hosts: readonly NodeEntry[],
  candidates: () => readonly NodeEntry[],
  load: ReadonlyMap<NodeId, number>,
  ignoresLoad: boolean,
): { readonly from: NodeEntry; readonly to: NodeEntry } | null {
  for (const from of hosts) {
    const others = hosts.filter((node) => node !== from);
    const [host, zone] = colocation(from, others);
    if (host + zone === 0) continue;
    // Without this limit, a single node in a new zone would receive a replica of every shard.
    const isNoBusier = ({ id }: NodeEntry): boolean => ignoresLoad || load.get(id)! <= load.get(from.id)!;
    const to = bestNode(candidates().filter(isNoBusier), others, load);
    if (to === null) continue;
    const [hostAfter, zoneAfter] = colocation(to, others);
    if (hostAfter < host || (hostAfter === host && zoneAfter < zone)) return { from, to };
  }
  return null;
}

/**
 * The moves between nodes whose replica counts differ by at least two: to the emptiest nodes that can take a replica,
 * from the fullest that can give them one.
 */
function* balancingMoves(map: ShardMap, backedOff: ReadonlySet<NodeId>, limits: MoveLimits): Generator<MemberProposal> {
  const load = replicaCounts(map);
  const by = (a: NodeEntry, b: NodeEntry): number => load.get(a.id)! - load.get(b.id)! || compareNodeIds(a.id, b.id);
  const nodes = [...map.nodes].sort(by);
  const shardsOn = shardsByAge(map);
  let toMax = Number.POSITIVE_INFINITY;
  for (const to of nodes.filter(({ id }) => !backedOff.has(id))) {
    if (load.get(to.id)! > toMax) return;
    let fromMin = load.get(to.id)! + 2;
    donors: for (const from of nodes.toReversed()) {
      if (load.get(from.id)! < fromMin) break;
      for (const shard of shardsOn.get(from.id) ?? []) {
        if (hasReplicaOn(shard, to.id) || shard.avoids.includes(to.id) || !keepsIsolation(map, shard, from, to))
          continue;
        [toMax, fromMin] = [load.get(to.id)!, load.get(from.id)!];
        yield {
          group: shard.id,
          add: [to.id],
          remove: [from.id],
          cause: `${to.id} has fewer replicas than ${from.id}`,
        };
        if (!limits.mayReceive(to.id)) break donors;
      }
    }
  }
}

/** The shards on each node. The oldest replica comes first, since an operator may have placed a recent one deliberately. */
function shardsByAge(map: ShardMap): Map<NodeId, ShardEntry[]> {
  const replicas = map.shards.flatMap((shard) => shard.members.map((member) => ({ shard, ...member })));
  const shardsOn = new Map<NodeId, ShardEntry[]>(map.nodes.map(({ id }) => [id, []]));
  for (const { shard, node } of replicas.sort((a, b) => a.replica - b.replica)) shardsOn.get(node)?.push(shard);
  return shardsOn;
}

/** True if moving the replica does not increase colocation. */
function keepsIsolation(map: ShardMap, group: GroupMembers, from: NodeEntry, to: NodeEntry): boolean {
  const others = map.nodes.filter((node) => node.id !== from.id && isMember(group, node.id));
  const [hostBefore, zoneBefore] = colocation(from, others);
  const [hostAfter, zoneAfter] = colocation(to, others);
  return hostAfter < hostBefore || (hostAfter === hostBefore && zoneAfter <= zoneBefore);
}
