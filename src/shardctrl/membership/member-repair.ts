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
import { type MoveLimits, NO_LIMITS } from './move-limits.js';
import { nextSpreadMove } from './spreading.js';

export interface RepairView {
  readonly map: ShardMap;
  /** Groups that have a membership change in flight, await their split or are about to be retired. */
  readonly busy: ReadonlySet<GroupId>;
  readonly healthy: (node: NodeId) => boolean;
  /** Healthy nodes to avoid because they are full, or a learner recently failed or is lagging there. */
  readonly backedOff?: ReadonlySet<NodeId>;
  readonly noPlanRunning: boolean;
  /** Changes that exceed these limits are not proposed. */
  readonly limits?: MoveLimits;
  /** Busy groups whose change spreading need not wait for, because `map` already shows its outcome. */
  readonly moving?: ReadonlySet<GroupId>;
  /** True while more nodes may be about to join. */
  readonly isGrowing?: boolean;
}

/** A change to start, 'wait' if one is due but exceeds the limits, or null if none is due. */
export type NextChange = MemberProposal | 'wait' | null;

/**
 * The first of `candidates` that the limits allow. Returns 'wait' if they allow none, so that changes of lower priority
 * do not take the nodes that these are waiting for.
 */
export function firstAllowed({ limits = NO_LIMITS }: RepairView, candidates: Iterable<MemberProposal>): NextChange {
  let result: NextChange = null;
  for (const candidate of candidates) {
    if (limits.mayStart(candidate)) return candidate;
    result = 'wait';
  }
  return result;
}

export function nextRepair(input: RepairView): NextChange {
  const view = { ...input, healthy: memoizeByNode(input.healthy) };
  const required = firstAllowed(view, drainSteps(view)) ?? firstAllowed(view, resizes(view));
  return (
    required ?? (isQuiescent(view) ? nextSpreadMove(view.map, view.backedOff ?? new Set(), spreadLimits(view)) : null)
  );
}

/**
 * A node's share is not known while others are still joining. If the first one were filled at full speed, it would have
 * to pass replicas on to the rest, so until then each node gets only one.
 */
function spreadLimits({ map, busy, limits = NO_LIMITS, isGrowing }: RepairView): MoveLimits {
  const hasShareLeft = (node: NodeId): boolean => !isGrowing || replicaCounts(map).get(node) === 0;
  return {
    mayReceive: (node) => hasShareLeft(node) && limits.mayReceive(node),
    mayStart: (change) => !busy.has(change.group) && change.add.every(hasShareLeft) && limits.mayStart(change),
  };
}

/** Spreading is optional, so it waits until every node is healthy and nothing else is changing. */
export const isQuiescent = ({ map, busy, moving, healthy, noPlanRunning }: RepairView): boolean =>
  noPlanRunning &&
  [...busy].every((group) => moving?.has(group)) &&
  map.draining.length === 0 &&
  map.nodes.every((node) => healthy(node.id));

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
export function placeReplica(
  view: Omit<RepairView, 'busy' | 'noPlanRunning'>,
  group: GroupMembers,
  without: NodeId | null,
): NodeId | null {
  const { map, healthy, backedOff, limits = NO_LIMITS } = view;
  const stay = map.nodes.filter((node) => node.id !== without && hasReplicaOn(group, node.id));
  const candidates = eligibleNodes(map, group).filter((node) => healthy(node.id) && backedOff?.has(node.id) !== true);
  const load = new Map(replicaCounts(map));
  // Among equally good nodes, prefer one that can start now.
  for (const { id } of candidates) if (!limits.mayReceive(id)) load.set(id, load.get(id)! + 0.5);
  return bestNode(candidates, stay, load)?.id ?? null;
}

function* drainSteps(view: RepairView): Generator<MemberProposal> {
  const { map, busy, healthy } = view;
  for (const node of map.draining) {
    for (const [group, members] of groupsOf(map)) {
      // A group without a quorum cannot change and must not block the others.
      if (busy.has(group) || !isMember(members, node) || !hasMajority(nodesOf(members), healthy)) continue;
      const cause = `${node} is being drained`;
      const rest = nodesOf(members).filter((other) => other !== node);
      if (rest.length >= desiredSize(group, members, activeNodes(map).length)) {
        if (hasMajority(rest, healthy)) yield { group, add: [], remove: [node], cause };
        continue;
      }
      // Use an excluded node rather than block the drain forever.
      const relaxed = eligibleNodes(map, members).length === 0 ? { ...members, avoids: [] } : members;
      const to = placeReplica(view, relaxed, node);
      if (to !== null) yield { group, add: [to], remove: [node], cause };
      // The controller can regain its fifth member later: four tolerate as many failures as three.
      else if (group === CONTROLLER_GROUP && rest.length >= REPLICAS_DEFAULT && hasMajority(rest, healthy))
        yield { group, add: [], remove: [node], cause };
    }
  }
}

function* resizes(view: RepairView): Generator<MemberProposal> {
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
        yield {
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
      if (hasMajority(rest, healthy)) yield { group, add: [], remove: [leaves], cause: `shrinking to ${size} members` };
    }
  }
}
