/** Chooses the changes that spread replicas over hosts, zones and nodes, and preferred leaders over nodes. */

import type { GroupId, NodeId } from '../../raft/index.js';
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

/** Cached per map: with zones of unequal size, the same fruitless search would otherwise run every second. */
const spreadCache = new WeakMap<ShardMap, { readonly backedOff: string; readonly change: MemberProposal | null }>();

/** The next replica move that improves the spread, or null. `backedOff` nodes receive no replicas. */
export function nextSpreadMove(map: ShardMap, backedOff: ReadonlySet<NodeId>): MemberProposal | null {
  const names = JSON.stringify([...backedOff]);
  const known = spreadCache.get(map);
  if (known?.backedOff === names) return known.change;
  const change = reduceColocation(map, backedOff) ?? balanceCounts(map, backedOff);
  spreadCache.set(map, { backedOff: names, change });
  return change;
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

/** Finds a replica to move between two nodes whose replica counts differ by at least two. */
function balanceCounts(map: ShardMap, backedOff: ReadonlySet<NodeId>): MemberProposal | null {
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

/** True if moving the replica does not increase colocation. */
function keepsIsolation(map: ShardMap, group: GroupMembers, from: NodeEntry, to: NodeEntry): boolean {
  const others = map.nodes.filter((node) => node.id !== from.id && isMember(group, node.id));
  const [hostBefore, zoneBefore] = colocation(from, others);
  const [hostAfter, zoneAfter] = colocation(to, others);
  return hostAfter < hostBefore || (hostAfter === hostBefore && zoneAfter <= zoneBefore);
}
