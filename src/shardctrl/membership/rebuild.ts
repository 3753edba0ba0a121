/**
 * Replicas on nodes that stay away: which of them are made anew elsewhere, and of each that is not, why. Pure, and one answer
 * for both who acts and who asks: the driver begins what is due here, and operators are shown the same.
 *
 * Operators have to allow it, and say how long a node must have been down. The lost replica stays a member until its
 * successor has caught up, and goes in the one joint change that lets the successor in: a node that comes back before that
 * is counted as ever. Groups whose majority is away are left alone: nobody could agree on a change of them.
 */
import type { GroupId, NodeId } from '../../raft/index.js';
import { addedMembers, type MemberChange } from '../model/member-change.js';
import type { PlanState } from '../model/plan.js';
import type { ClusterSettings } from '../model/settings.js';
import { type GroupMembers, groupOf, groupsOf, type ShardMap } from '../model/shard-map.js';
import {
  eachOnce,
  hasMajority,
  type MemberWish,
  nodesOf,
  placeFor,
  type RepairView,
} from '../planner/member-repair.js';

export interface RebuildView extends RepairView {
  /** Of members, at most one a group. */
  readonly changes: readonly MemberChange[];
  /** Shards that are about to go: they have given away all of their slots. */
  readonly retiring: readonly GroupId[];
  /** How long the node has been down; null: it is not. */
  readonly downForMs: (node: NodeId) => number | null;
  /** null: not allowed. */
  readonly rebuildAfter_ms: number | null;
}

/** What the controller's log says and what a node sees of the others, put together. */
export function rebuildView(seen: {
  readonly map: ShardMap;
  readonly changes: readonly MemberChange[];
  /** The one that runs; null: none. */
  readonly plan: Pick<PlanState, 'retiring' | 'status'> | null;
  readonly settings: Pick<ClusterSettings, 'rebuildAfter_ms'>;
  readonly healthy: (node: NodeId) => boolean;
  readonly downForMs: (node: NodeId) => number | null;
  readonly shunned?: ReadonlySet<NodeId>;
}): RebuildView {
  const { map, changes, plan, settings, healthy, downForMs, shunned = new Set() } = seen;
  // A plan may take days: whoever still has slots to lose is like others, and so are all as long as it is paused.
  const hasSlots = (group: GroupId): boolean => map.shards.some(({ id, slots }) => id === group && slots.length > 0);
  const leaving = plan === null || plan.status === 'paused' ? [] : plan.retiring;
  const retiring = leaving.filter((group) => !hasSlots(group));
  const busy = new Set([...changes.map((change) => change.group), ...retiring]);
  const { rebuildAfter_ms: rebuildAfterMs } = settings;
  return {
    map,
    changes,
    retiring,
    busy,
    calm: plan === null,
    healthy,
    downForMs,
    shunned,
    rebuildAfter_ms: rebuildAfterMs,
  };
}

/** What becomes of a replica whose node is down. */
export type RebuildStatus =
  /** It leaves the group as soon as those have caught up who come for it. */
  | { readonly kind: 'rebuilding'; readonly to: readonly NodeId[] }
  /** Next, or as soon as others have been rebuilt. */
  | { readonly kind: 'due'; readonly to: NodeId }
  /** Not down for long enough yet. */
  | { readonly kind: 'waiting'; readonly rebuildAfter_ms: number }
  | { readonly kind: 'not_allowed' }
  /** Of the group's members so many are there, and so many would have to be. */
  | { readonly kind: 'no_majority'; readonly there: number; readonly needed: number }
  | { readonly kind: 'no_place' }
  | { readonly kind: 'busy'; readonly cause: string }
  | { readonly kind: 'draining' }
  | { readonly kind: 'retiring' };

export interface LostReplica {
  readonly group: GroupId;
  readonly node: NodeId;
  readonly status: RebuildStatus;
}

/** Members on nodes that are down, the controller's first. */
export function lostReplicas(seen: RebuildView): LostReplica[] {
  const view = atOneMoment(seen);
  return groupsOf(view.map).flatMap(([group, members]) =>
    nodesOf(members).flatMap((node) => {
      const downForMs = view.downForMs(node);
      return downForMs === null ? [] : [{ group, node, status: outlookOf(view, group, members, node, downForMs) }];
    }),
  );
}

const atOneMoment = (view: RebuildView): RebuildView => ({
  ...view,
  healthy: eachOnce(view.healthy),
  downForMs: eachOnce(view.downForMs),
});

function outlookOf(
  view: RebuildView,
  group: GroupId,
  members: GroupMembers,
  node: NodeId,
  downForMs: number,
): RebuildStatus {
  const { map, healthy, rebuildAfter_ms: rebuildAfterMs } = view;
  const all = nodesOf(members);
  if (!hasMajority(all, healthy)) {
    return { kind: 'no_majority', there: all.filter(healthy).length, needed: Math.floor(all.length / 2) + 1 };
  }
  const change = view.changes.find((one) => one.group === group);
  if (change?.target.every((member) => member.node !== node) === true) {
    return { kind: 'rebuilding', to: addedMembers(change).map((member) => member.node) };
  }
  if (map.draining.includes(node)) return { kind: 'draining' };
  if (rebuildAfterMs === null) return { kind: 'not_allowed' };
  if (view.retiring.includes(group)) return { kind: 'retiring' };
  if (change !== undefined) return { kind: 'busy', cause: change.cause };
  const to = placeFor(view, members, node);
  if (to === null) return { kind: 'no_place' };
  return downForMs < rebuildAfterMs ? { kind: 'waiting', rebuildAfter_ms: rebuildAfterMs } : { kind: 'due', to };
}

/** What should be rebuilt next; null: nothing. First the groups that would lose their majority first. */
export function nextRebuild(seen: RebuildView): MemberWish | null {
  const view = atOneMoment(seen);
  let best: { readonly wish: MemberWish; readonly spare: number } | null = null;
  for (const { group, node, status: outlook } of lostReplicas(view)) {
    if (outlook.kind !== 'due') continue;
    const spare = spareOf(view, group);
    if (best !== null && best.spare <= spare) continue;
    const cause = `${outlook.to} takes the place of ${node}, which is down`;
    best = { wish: { group, add: [outlook.to], remove: [node], rebuild: true, cause }, spare };
  }
  return best?.wish ?? null;
}

/** How many members more than those away the group has. */
function spareOf({ map, healthy }: RebuildView, group: GroupId): number {
  const all = nodesOf(groupOf(map, group)!);
  return 2 * all.filter(healthy).length - all.length;
}
