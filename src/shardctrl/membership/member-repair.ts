/**
 * Chooses the next automatic membership change. In order of priority: move replicas off draining nodes, bring groups to
 * their desired size, and spread replicas over hosts, zones and nodes.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { REPLICAS_DEFAULT } from '../model/limits.ts';
import { drainCause, type MemberProposal } from '../model/member-change.ts';
import {
  activeNodes,
  CONTROLLER_GROUP,
  type GroupMembers,
  groupsOf,
  hasAnyReplica,
  hasMajority,
  hasReplicaOn,
  isAvoided,
  isMember,
  type NodeEntry,
  nodesOf,
  type ShardMap,
} from '../model/shard-map.ts';
import { crowding, entriesOf, leastCrowded, toleranceOn, tolerates } from '../planner/failure-domains.ts';
import { eligibleNodes, replicaCounts } from '../planner/placement.ts';
import { desiredSize, nextGrowth } from './growth.ts';
import { type MoveLimits, NO_LIMITS } from './move-limits.ts';
import { canTake, nextSpreadMove, type PlacementView } from './spreading.ts';

/** A node that has been down for this long is not just restarting. */
const LOST_AFTER_MS = 60_000;

export interface RepairView extends PlacementView {
  /** Groups that have a membership change in flight, await their split or are about to be retired. */
  readonly busy: ReadonlySet<GroupId>;
  /** See `lostAfter`. By default, every node is expected back. */
  readonly isLost?: (node: NodeId) => boolean;
  /** True if the node has been down for `rebuild-after`, so that its replicas may be removed. */
  readonly isPastRebuild?: (node: NodeId) => boolean;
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
  return required ?? (isQuiescent(view) ? nextSpreadMove(view, spreadLimits(view)) : null);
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

/** Returns a test for the nodes that have been down for so long that automation no longer waits for them. */
export const lostAfter =
  (rebuildAfterMs: number | null, downForMs: (node: NodeId) => number | null) =>
  (node: NodeId): boolean =>
    (downForMs(node) ?? -1) >= Math.min(LOST_AFTER_MS, rebuildAfterMs ?? LOST_AFTER_MS);

/** True while a node may be restarting. Optional work waits for it, but not forever, or one dead node would stop it all. */
export const awaitsNode = ({ map, healthy, isLost }: Pick<RepairView, 'map' | 'healthy' | 'isLost'>): boolean =>
  map.nodes.some(({ id }) => !healthy(id) && !isLost?.(id) && hasAnyReplica(map, id));

/**
 * Spreading is optional, so it waits until nothing else is changing. It does not wait for a drain that is stuck, since
 * it may free the space that the drain needs.
 */
export function isQuiescent(view: RepairView): boolean {
  const { map, busy, moving, stuck, noPlanRunning } = view;
  const changing = [...busy].filter((group) => !stuck?.has(group));
  const isDraining = map.draining.length > 0 && (changing.length > 0 || drainedNodes(map).length > 0);
  return noPlanRunning && changing.every((group) => moving?.has(group)) && !isDraining && !awaitsNode(view);
}

/** Caches a liveness lookup for one pass over all groups, which may repeat it thousands of times. */
export function memoizeByNode<T>(lookup: (node: NodeId) => T): (node: NodeId) => T {
  const cache = new Map<NodeId, T>();
  return (node) => cache.getOrInsertComputed(node, lookup);
}

/** Draining nodes that have no replicas left in the map. */
export const drainedNodes = (map: ShardMap): readonly NodeId[] =>
  map.draining.filter((node) => !hasAnyReplica(map, node));

/** The nodes that can take a replica of the group, and their load. Among equally good nodes, one that can start now wins. */
function destinations(
  view: PlacementView & Pick<RepairView, 'limits'>,
  group: GroupId,
  members: GroupMembers,
  leaving: readonly NodeId[] = [],
) {
  const { map, limits = NO_LIMITS } = view;
  const candidates = eligibleNodes(map, members, leaving).filter(({ id }) => canTake(view, id, group));
  const load = new Map(replicaCounts(map));
  for (const { id } of candidates) if (!limits.mayReceive(id)) load.set(id, load.get(id)! + 0.5);
  return { candidates, load };
}

/** The best node for a new replica that replaces the one on `without`, if given. Null if no node is available. */
export function placeReplica(
  view: PlacementView & Pick<RepairView, 'limits'>,
  group: GroupId,
  members: GroupMembers,
  without: NodeId | null,
): NodeId | null {
  const stay = view.map.nodes.filter((node) => node.id !== without && hasReplicaOn(members, node.id));
  const { candidates, load } = destinations(view, group, members, without === null ? [] : [without]);
  return leastCrowded(candidates, stay, load)?.id ?? null;
}

/** The nodes that the group can add now on its way to `size` members. Null if no node can take a replica at all. */
export function growthOf(view: RepairView, group: GroupId, members: GroupMembers, size: number): NodeId[] | null {
  const { candidates, load } = destinations(view, group, members);
  return candidates.length === 0 ? null : nextGrowth(view.map, group, members, size, candidates, load);
}

function* drainSteps(view: RepairView): Generator<MemberProposal> {
  const { map, busy, healthy } = view;
  for (const node of map.draining) {
    for (const [group, members] of groupsOf(map)) {
      // A group without a quorum cannot change and must not block the others.
      if (busy.has(group) || !isMember(members, node) || !hasMajority(nodesOf(members), healthy)) continue;
      const cause = drainCause(node);
      const rest = nodesOf(members).filter((other) => other !== node);
      if (rest.length >= desiredSize(map, group, members, activeNodes(map))) {
        if (hasMajority(rest, healthy)) yield { group, add: [], remove: removals(view, group, members, node), cause };
        continue;
      }
      // Use an excluded node rather than block the drain forever.
      const relaxed = eligibleNodes(map, members, [node]).length === 0 ? { ...members, avoids: [] } : members;
      const to = placeReplica(view, group, relaxed, node);
      if (to !== null) yield { group, add: [to], remove: [node], cause };
      // The controller can regain its fifth member later: four tolerate as many failures as three.
      else if (group === CONTROLLER_GROUP && rest.length >= REPLICAS_DEFAULT && hasMajority(rest, healthy))
        yield { group, add: [], remove: removals(view, group, members, node), cause };
    }
  }
}

function* resizes(view: RepairView): Generator<MemberProposal> {
  const { map, busy, healthy, isLost, isPastRebuild } = view;
  for (const [group, members] of groupsOf(map)) {
    if (busy.has(group) || !hasMajority(nodesOf(members), healthy)) continue;
    if (group !== CONTROLLER_GROUP && members.members.length >= members.replicas) continue;
    const hosts = activeNodes(map).filter(({ id }) => hasReplicaOn(members, id) || !isAvoided(members, id));
    // The controller must not count on a fifth node that is gone. Four working members tolerate no more failures than
    // three, and cannot be spread so that they survive the loss of one of three zones. It never shrinks below three.
    const isGone = (node: NodeId) =>
      hasReplicaOn(members, node) ? group === CONTROLLER_GROUP && isPastRebuild?.(node) : isLost?.(node);
    const expected = hosts.filter(({ id }) => healthy(id) || !isGone(id));
    const available = hosts.filter(({ id }) => healthy(id) || hasReplicaOn(members, id));
    const sizeOn = (nodes: readonly NodeEntry[]): number => desiredSize(map, group, members, nodes);
    const size = Math.max(Math.min(REPLICAS_DEFAULT, sizeOn(hosts)), sizeOn(expected));
    if (members.members.length < Math.min(size, sizeOn(available))) {
      const add = growthOf(view, group, members, size) ?? [];
      const numbers = add.map((_, i) => members.members.length + i + 1).join(' and ');
      const cause = `adding ${add.length === 1 ? 'replica' : 'replicas'} ${numbers} of ${size} on ${add.join(' and ')}`;
      if (add.length > 0) yield { group, add, remove: [], cause };
    }
    if (group === CONTROLLER_GROUP && members.members.length > size) {
      const down = nodesOf(members).filter((node) => !healthy(node));
      const leaves = down.find(isGone) ?? down[0] ?? mostCrowded(map, nodesOf(members));
      const rest = nodesOf(members).filter((node) => node !== leaves);
      const cause = `shrinking to ${size} members`;
      if (hasMajority(rest, healthy)) yield { group, add: [], remove: removals(view, group, members, leaves), cause };
    }
  }
}

/**
 * The members that leave together with `node`. Four members on three hosts would not survive the host that has two, so the
 * controller then goes from five to three in one change.
 */
function removals({ map, healthy }: RepairView, group: GroupId, members: GroupMembers, node: NodeId): NodeId[] {
  const rest = nodesOf(members).filter((other) => other !== node);
  if (group !== CONTROLLER_GROUP || rest.length !== 4 || !rest.every(healthy)) return [node];
  const second = rest.find((other) => map.draining.includes(other)) ?? mostCrowded(map, rest);
  const three = entriesOf(map, rest).filter(({ id }) => id !== second);
  return tolerates(entriesOf(map, rest), toleranceOn(three)) ? [node] : [node, second];
}

/** The member whose removal leaves the best spread. Ties go to the last one, so the preferred leader stays. */
function mostCrowded(map: ShardMap, members: readonly NodeId[]): NodeId {
  const nodes = entriesOf(map, members);
  const ratings = nodes.map((node, i) => crowding(node, nodes.toSpliced(i, 1)));
  return nodes[ratings.lastIndexOf(Math.max(...ratings))]!.id;
}
