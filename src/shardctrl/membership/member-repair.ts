/**
 * Chooses the next automatic membership change. In order of priority: move replicas off draining nodes, bring groups to
 * their desired size, and spread replicas over hosts, zones and nodes.
 */

import type { GroupId, NodeId } from '../../raft/index.js';
import { REPLICAS_DEFAULT } from '../model/limits.js';
import type { MemberProposal } from '../model/member-change.js';
import {
  activeNodes,
  CONTROLLER_GROUP,
  controllerSize,
  type GroupMembers,
  groupsOf,
  hasAnyReplica,
  hasMajority,
  hasReplicaOn,
  isMember,
  nodesOf,
  type ShardMap,
} from '../model/shard-map.js';
import { bestNode, eligibleNodes, replicaCounts } from '../planner/placement.js';
import { nextSpreadMove } from './spreading.js';

export interface RepairView {
  readonly map: ShardMap;
  /** Groups that have a membership change in flight, are part of a split or are about to be retired. */
  readonly busy: ReadonlySet<GroupId>;
  readonly healthy: (node: NodeId) => boolean;
  /** Healthy nodes to avoid because they are full, or a learner recently failed or is lagging there. */
  readonly backedOff?: ReadonlySet<NodeId>;
  readonly noPlanRunning: boolean;
}

export function nextRepair(input: RepairView): MemberProposal | null {
  const view = { ...input, healthy: memoizeByNode(input.healthy) };
  const required = nextDrainStep(view) ?? nextResize(view);
  return required ?? (isQuiescent(view) ? nextSpreadMove(view.map, view.backedOff ?? new Set()) : null);
}

/** Spreading is optional, so it waits until every node is healthy and nothing else is changing. */
export const isQuiescent = ({ map, busy, healthy, noPlanRunning }: RepairView): boolean =>
  noPlanRunning && busy.size === 0 && map.draining.length === 0 && map.nodes.every((node) => healthy(node.id));

/** Caches a liveness lookup for one pass over all groups, which may repeat it thousands of times. */
export function memoizeByNode<T>(lookup: (node: NodeId) => T): (node: NodeId) => T {
  const cache = new Map<NodeId, { readonly value: T }>();
  return (node) => {
    const known = cache.get(node) ?? { value: lookup(node) };
    cache.set(node, known);
    return known.value;
  };
}

/** Draining nodes that have no replicas left in the map. */
export const drainedNodes = (map: ShardMap): readonly NodeId[] =>
  map.draining.filter((node) => !hasAnyReplica(map, node));

/** The number of members that a group should have if `nodes` nodes can host it. */
export const desiredSize = (group: GroupId, { replicas }: GroupMembers, nodes: number): number =>
  group === CONTROLLER_GROUP ? controllerSize(nodes) : Math.min(replicas, nodes);

/** The best node for a new replica that replaces the one on `without`, if given. Null if no node is available. */
export function placeReplica(view: RepairView, group: GroupMembers, without: NodeId | null): NodeId | null {
  const { map, healthy, backedOff } = view;
  const stay = map.nodes.filter((node) => node.id !== without && hasReplicaOn(group, node.id));
  const candidates = eligibleNodes(map, group).filter((node) => healthy(node.id) && backedOff?.has(node.id) !== true);
  return bestNode(candidates, stay, replicaCounts(map))?.id ?? null;
}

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
