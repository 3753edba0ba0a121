/**
 * Decides which replicas on down nodes to rebuild elsewhere, and why the others are not rebuilt. The member driver and
 * the status API share these pure functions.
 *
 * The lost replica stays a member until its replacement has caught up, so a node that returns earlier still counts
 * towards the quorum.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { addedMembers, type MemberChange, type MemberProposal } from '../model/member-change.ts';
import type { PlanState } from '../model/plan.ts';
import type { ClusterSettings } from '../model/settings.ts';
import {
  type GroupMembers,
  groupOf,
  groupsOf,
  hasMajority,
  isFormed,
  nodesOf,
  type ShardMap,
} from '../model/shard-map.ts';
import { type Capacity, Headroom } from './headroom.ts';
import {
  firstAllowed,
  lostAfter,
  memoizeByNode,
  type NextChange,
  placeReplica,
  type RepairView,
} from './member-repair.ts';

export interface RebuildView extends RepairView {
  /** Membership changes in flight. */
  readonly changes: readonly MemberChange[];
  /** Retiring shards that no longer own slots. */
  readonly retiring: readonly GroupId[];
  /** How long the node has been down, or null if it is not. */
  readonly downForMs: (node: NodeId) => number | null;
  /** Null if rebuilding is disabled. */
  readonly rebuildAfterMs: number | null;
}

/** Combines the controller state with the local view of node liveness. */
export function rebuildView(input: {
  readonly map: ShardMap;
  readonly changes: readonly MemberChange[];
  /** The running plan, if any. */
  readonly plan: Pick<PlanState, 'retiring' | 'status'> | null;
  readonly settings: Pick<ClusterSettings, 'rebuildAfterMs'>;
  readonly healthy: (node: NodeId) => boolean;
  readonly downForMs: (node: NodeId) => number | null;
  readonly backedOff?: ReadonlySet<NodeId>;
  /** Without it, the nodes' resources are unlimited. */
  readonly capacity?: Capacity | undefined;
}): RebuildView {
  const { map, changes, plan, settings, healthy, downForMs, backedOff = new Set(), capacity } = input;
  // A plan may take days, so a retiring shard is still repaired while it owns slots or the plan is paused.
  const hasSlots = (group: GroupId): boolean => map.shards.some(({ id, slots }) => id === group && slots.length > 0);
  const leaving = plan === null || plan.status === 'paused' ? [] : plan.retiring;
  const retiring = leaving.filter((group) => !hasSlots(group));
  const unformed = map.shards.filter((shard) => !isFormed(shard)).map(({ id }) => id);
  const busy = new Set([...changes.map((change) => change.group), ...retiring, ...unformed]);
  return {
    map,
    changes,
    retiring,
    busy,
    noPlanRunning: plan === null,
    healthy,
    downForMs,
    isLost: lostAfter(settings.rebuildAfterMs, downForMs),
    isPastRebuild: (node) => settings.rebuildAfterMs !== null && (downForMs(node) ?? -1) >= settings.rebuildAfterMs,
    backedOff,
    headroom: capacity && new Headroom(map, capacity),
    rebuildAfterMs: settings.rebuildAfterMs,
  };
}

/** What is being done about a replica whose node is down. */
export type RebuildStatus =
  /** It is removed once the replacements on `to` have caught up. */
  | { readonly kind: 'rebuilding'; readonly to: readonly NodeId[] }
  /** It will be rebuilt as soon as the concurrency limit allows. */
  | { readonly kind: 'due'; readonly to: NodeId }
  /** The node has not been down long enough. */
  | { readonly kind: 'waiting'; readonly rebuildAfterMs: number }
  | { readonly kind: 'not_allowed' }
  /** The group has no quorum, so its members cannot be changed. */
  | { readonly kind: 'no_majority'; readonly healthy: number; readonly needed: number }
  /** `shortage` is present if a node could take the replica but for its resources, and says what it lacks. */
  | { readonly kind: 'no_place'; readonly shortage?: string }
  | { readonly kind: 'busy'; readonly cause: string }
  | { readonly kind: 'splitting' }
  | { readonly kind: 'draining' }
  | { readonly kind: 'retiring' };

interface LostReplica {
  readonly group: GroupId;
  readonly node: NodeId;
  readonly status: RebuildStatus;
}

/** Lists the members on down nodes, the controller's first. */
export function lostReplicas(input: RebuildView): LostReplica[] {
  const view = withCachedLiveness(input);
  return groupsOf(view.map).flatMap(([group, members]) =>
    nodesOf(members).flatMap((node) => {
      const downForMs = view.downForMs(node);
      return downForMs === null ? [] : [{ group, node, status: statusOf(view, group, members, node, downForMs) }];
    }),
  );
}

const withCachedLiveness = (view: RebuildView): RebuildView => ({
  ...view,
  healthy: memoizeByNode(view.healthy),
  downForMs: memoizeByNode(view.downForMs),
});

function statusOf(
  view: RebuildView,
  group: GroupId,
  members: GroupMembers,
  node: NodeId,
  downForMs: number,
): RebuildStatus {
  const { map, healthy, headroom, rebuildAfterMs } = view;
  const all = nodesOf(members);
  if (!hasMajority(all, healthy)) {
    return { kind: 'no_majority', healthy: all.filter(healthy).length, needed: Math.floor(all.length / 2) + 1 };
  }
  const change = view.changes.find((one) => one.group === group);
  if (change?.target.every((member) => member.node !== node) === true) {
    return { kind: 'rebuilding', to: addedMembers(change).map((member) => member.node) };
  }
  if (map.draining.includes(node)) return { kind: 'draining' };
  if (rebuildAfterMs === null) return { kind: 'not_allowed' };
  if (view.retiring.includes(group)) return { kind: 'retiring' };
  if (change !== undefined) return { kind: 'busy', cause: change.cause };
  if (view.busy.has(group)) return { kind: 'splitting' };
  const to = placeReplica(view, group, members, node);
  if (to === null) {
    const best = placeReplica({ ...view, headroom: undefined }, group, members, node);
    const shortage = best && headroom?.shortageFor([best], () => headroom.bytesOf(group));
    return { kind: 'no_place', ...(shortage && { shortage }) };
  }
  return downForMs < rebuildAfterMs ? { kind: 'waiting', rebuildAfterMs } : { kind: 'due', to };
}

/** The next rebuild to start. Prefers the group closest to losing its quorum. */
export function nextRebuild(input: RebuildView): NextChange {
  const view = withCachedLiveness(input);
  const due = lostReplicas(view).flatMap(({ group, node, status }) => {
    if (status.kind !== 'due') return [];
    const cause = `${status.to} replaces ${node}, which is down`;
    const change: MemberProposal = { group, add: [status.to], remove: [node], rebuild: true, cause };
    return { change, margin: quorumMargin(view, group) };
  });
  const mostUrgentFirst = due.sort((a, b) => a.margin - b.margin).map(({ change }) => change);
  return firstAllowed(view, mostUrgentFirst);
}

/** Healthy members minus unhealthy members. */
function quorumMargin({ map, healthy }: RebuildView, group: GroupId): number {
  const all = nodesOf(groupOf(map, group)!);
  return 2 * all.filter(healthy).length - all.length;
}
