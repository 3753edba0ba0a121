/**
 * Chooses the next automatic membership change. In order of priority: move replicas off draining nodes, bring groups to
 * their desired size, and spread replicas over hosts, zones and nodes.
 */

import type { GroupId, NodeId } from '../../raft/index.js';
import { REPLICAS_DEFAULT } from '../model/limits.js';
import { drainCause, type MemberProposal } from '../model/member-change.js';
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
  type NodeEntry,
  nodesOf,
  type ShardMap,
} from '../model/shard-map.js';
import { eligibleNodes, replicaCounts } from '../planner/placement.js';
import { type MoveLimits, NO_LIMITS } from './move-limits.js';
import { canTake, crowding, DOMAIN_LABELS, leastCrowded, nextSpreadMove, type PlacementView } from './spreading.js';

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

/** The number of members that a group should have if `nodes` can host it. */
export function desiredSize(map: ShardMap, group: GroupId, { replicas }: GroupMembers, nodes: readonly NodeEntry[]) {
  if (group !== CONTROLLER_GROUP) return Math.min(replicas, nodes.length);
  // In three zones of which two have a single node, five members would have their majority in the third. Three members
  // survive the loss of any zone, and as many failed nodes as shards of three replicas do.
  const prefersThree = DOMAIN_LABELS.some((label) => {
    const domains = nodes.map(({ labels }) => labels[label]);
    const singles = domains.filter((domain) => domains.indexOf(domain) === domains.lastIndexOf(domain));
    return !domains.includes(undefined) && new Set(domains).size === 3 && singles.length >= 2;
  });
  const hasLargeShards = map.shards.some((shard) => shard.replicas > REPLICAS_DEFAULT);
  return prefersThree && !hasLargeShards ? REPLICAS_DEFAULT : controllerSize(nodes.length);
}

/** The best node for a new replica that replaces the one on `without`, if given. Null if no node is available. */
export function placeReplica(
  view: PlacementView & Pick<RepairView, 'limits'>,
  group: GroupId,
  members: GroupMembers,
  without: NodeId | null,
): NodeId | null {
  const { map, limits = NO_LIMITS } = view;
  const stay = map.nodes.filter((node) => node.id !== without && hasReplicaOn(members, node.id));
  const candidates = eligibleNodes(map, members).filter(({ id }) => canTake(view, id, group));
  const load = new Map(replicaCounts(map));
  // Among equally good nodes, prefer one that can start now.
  for (const { id } of candidates) if (!limits.mayReceive(id)) load.set(id, load.get(id)! + 0.5);
  return leastCrowded(candidates, stay, load)?.id ?? null;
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
        if (hasMajority(rest, healthy)) yield { group, add: [], remove: [node], cause };
        continue;
      }
      // Use an excluded node rather than block the drain forever.
      const relaxed = eligibleNodes(map, members).length === 0 ? { ...members, avoids: [] } : members;
      const to = placeReplica(view, group, relaxed, node);
      if (to !== null) yield { group, add: [to], remove: [node], cause };
      // The controller can regain its fifth member later: four tolerate as many failures as three.
      else if (group === CONTROLLER_GROUP && rest.length >= REPLICAS_DEFAULT && hasMajority(rest, healthy))
        yield { group, add: [], remove: [node], cause };
    }
  }
}

function* resizes(view: RepairView): Generator<MemberProposal> {
  const { map, busy, healthy, isLost, isPastRebuild } = view;
  for (const [group, members] of groupsOf(map)) {
    if (busy.has(group) || !hasMajority(nodesOf(members), healthy)) continue;
    if (group !== CONTROLLER_GROUP && members.members.length >= members.replicas) continue;
    const hosts = activeNodes(map).filter(({ id }) => hasReplicaOn(members, id) || !members.avoids.includes(id));
    // The controller must not count on a fifth node that is gone. Four working members tolerate no more failures than
    // three, and cannot be spread so that they survive the loss of one of three zones. It never shrinks below three.
    const isGone = (node: NodeId) =>
      hasReplicaOn(members, node) ? group === CONTROLLER_GROUP && isPastRebuild?.(node) : isLost?.(node);
    const expected = hosts.filter(({ id }) => healthy(id) || !isGone(id));
    const available = hosts.filter(({ id }) => healthy(id) || hasReplicaOn(members, id));
    const sizeOn = (nodes: readonly NodeEntry[]): number => desiredSize(map, group, members, nodes);
    const size = Math.max(Math.min(REPLICAS_DEFAULT, sizeOn(hosts)), sizeOn(expected));
    if (members.members.length < Math.min(size, sizeOn(available))) {
      const to = placeReplica(view, group, members, null);
      if (to !== null)
        yield {
          group,
          add: [to],
          remove: [],
          cause: `adding replica ${members.members.length + 1} of ${size} on ${to}`,
        };
    }
    if (group === CONTROLLER_GROUP && members.members.length > size) {
      const down = nodesOf(members).filter((node) => !healthy(node));
      const leaves = down.find(isGone) ?? down[0] ?? mostCrowded(map, members);
      const rest = nodesOf(members).filter((node) => node !== leaves);
      if (hasMajority(rest, healthy)) yield { group, add: [], remove: [leaves], cause: `shrinking to ${size} members` };
    }
  }
}

/** The member whose removal leaves the best spread. Ties go to the last one, so the preferred leader stays. */
function mostCrowded(map: ShardMap, members: GroupMembers): NodeId {
  const nodes = nodesOf(members).map((node) => map.nodes.find(({ id }) => id === node)!);
  const ratings = nodes.map((node, i) => crowding(node, nodes.toSpliced(i, 1)));
  return nodes[ratings.lastIndexOf(Math.max(...ratings))]!.id;
}
