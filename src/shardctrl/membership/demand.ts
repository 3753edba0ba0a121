/** Predicts whether the nodes have the resources for a drain, a plan or the loss of a node, and says what is missing. */
import type { GroupId, NodeId } from '../../raft/index.ts';
import { checkDrain } from '../model/drain-check.ts';
import { pendingResizes } from '../model/plan.ts';
import {
  activeNodes,
  CONTROLLER_GROUP,
  type GroupMembers,
  groupOf,
  groupsOf,
  hasReplicaOn,
  isReplacing,
  newShardEntry,
  nextShardId,
  nodesOf,
  type ShardMap,
  workersOf,
} from '../model/shard-map.ts';
import { countSlots, NO_SLOTS } from '../model/slot-ranges.ts';
import { SlotSizes } from '../model/slot-stats.ts';
import { leastCrowded } from '../planner/failure-domains.ts';
import { drainViewOf, eligibleNodes, replicaCounts } from '../planner/placement.ts';
import { type DraftResult, draftBalance, draftMove, draftReshard, type PlanDraft } from '../planner/plan-draft.ts';
import type { ReshardSpec } from '../planner/reshard-spec.ts';
import { initialShard } from '../planner/split-planner.ts';
import { draftUndo, undoObstacle } from '../planner/undo-planner.ts';
import { type ControllerCommand, controllerCommandSchema } from '../state/commands/registry.ts';
import type { ControllerStateMachine } from '../state/controller-state-machine.ts';
import { desiredSize } from './growth.ts';
import { type Capacity, Headroom } from './headroom.ts';

export interface DemandView {
  readonly map: ShardMap;
  readonly capacity: Capacity;
  readonly healthy: (node: NodeId) => boolean;
}

interface CommandView extends DemandView {
  /** True if the node has stopped responding. A node that has just joined is not `healthy` yet, but not missing either. */
  readonly isMissing: (node: NodeId) => boolean;
}

/** Counts the replicas on each node, including the controller's and those that are joining. */
export function hostedReplicas(map: ShardMap): Map<NodeId, number> {
  const counts = new Map(map.nodes.map(({ id }) => [id, 0]));
  for (const [, { members, joining }] of groupsOf(map)) {
    for (const { node } of [...members, ...joining]) counts.set(node, (counts.get(node) ?? 0) + 1);
  }
  return counts;
}

type Groups = readonly (readonly [GroupId, GroupMembers])[];

/**
 * Adds to `headroom` the replicas that give `groups` their desired size on nodes that are not draining, where the member
 * driver would place them. A replica that fits nowhere goes to the best healthy node all the same, so that the shortage
 * shows.
 */
export function addMissingReplicas({ map, healthy }: DemandView, headroom: Headroom, groups: Groups): Headroom {
  const active = activeNodes(map);
  const load = new Map(replicaCounts(map));
  for (const [group, members] of groups) {
    const chosen = active.filter(({ id }) => hasReplicaOn(members, id));
    const size = desiredSize(map, group, members, active);
    if (chosen.length >= size) continue;
    const preferred = eligibleNodes(map, members, map.draining);
    // As in `drainSteps`, a drain falls back to excluded nodes.
    const relaxed = preferred.length === 0 && chosen.length < members.members.length;
    const candidates = (relaxed ? active : preferred).filter(({ id }) => healthy(id));
    const fitting = candidates.filter(({ id }) => !headroom.lacks(id, group));
    while (chosen.length < size) {
      const to = leastCrowded(fitting, chosen, load) ?? leastCrowded(candidates, chosen, load);
      if (to === null) break;
      chosen.push(to);
      headroom.add(to.id, headroom.bytesOf(group), 1);
      if (group !== CONTROLLER_GROUP) load.set(to.id, load.get(to.id)! + 1);
    }
  }
  return headroom;
}

/** What the nodes will have left once the drains and resizes that are already due have ended. */
const settled = (view: DemandView): Headroom =>
  addMissingReplicas(view, new Headroom(view.map, view.capacity), groupsOf(view.map));

/** Says what the other nodes lack to take over the replicas of `nodes`, or returns null. */
export function shortageWithout(view: DemandView, ...nodes: readonly NodeId[]): string | null {
  const { map, capacity } = view;
  const draining = [...map.draining, ...nodes.flatMap((node) => workersOf(map, node).map(({ id }) => id))];
  const groups = groupsOf(map).filter(([, members]) => draining.some((id) => hasReplicaOn(members, id)));
  const after = (changed: ShardMap) =>
    addMissingReplicas({ ...view, map: changed }, new Headroom(map, capacity), groups);
  return after({ ...map, draining }).shortageSince(after(map));
}

/**
 * Says what the nodes lack to run a plan, or returns null. Copied slots count in full, because their source frees its
 * space only after the plan. Without `figures`, all slots of a shard are assumed to be equally large.
 */
export function shortageOfPlan(
  view: DemandView,
  draft: PlanDraft,
  { replicas = null, figures = null }: Partial<Pick<ReshardSpec, 'replicas' | 'figures'>> = {},
): string | null {
  const map = mapDuringReshard(view.map, draft, replicas);
  const headroom = new Headroom(map, view.capacity);
  const shards = new Map(map.shards.map((shard) => [shard.id, shard]));
  const sizes = figures && new SlotSizes(figures);
  for (const { from, to, slots } of draft.moves.filter(({ split }) => !split)) {
    const owned = shards.get(from)!.slots;
    const ownedBytes = sizes?.sum(owned)?.bytes ?? 0;
    const share = ownedBytes > 0 ? (sizes!.sum(slots)?.bytes ?? 0) / ownedBytes : countSlots(slots) / countSlots(owned);
    for (const node of nodesOf(shards.get(to)!)) headroom.add(node, share * headroom.bytesOf(from), 0);
  }
  return addMissingReplicas({ ...view, map }, headroom, groupsOf(map)).shortageSince(settled(view));
}

/** Says why a drain of the node could not finish, or returns null. A request that starts no drain is not checked. */
function drainObstacle(state: ControllerStateMachine, view: CommandView, node: NodeId): string | null {
  const { map, isMissing } = view;
  if (!activeNodes(map).some(({ id }) => id === node)) return null;
  const plan = state.runningPlan();
  const sizes = new Map(pendingResizes(plan?.ending ? null : plan).map(({ shard, after }) => [shard, after.length]));
  const isRunning = (id: NodeId): boolean => !isMissing(id) && !isReplacing(map, id);
  return checkDrain(drainViewOf(map, isRunning, sizes, state.changes()), [node]) ?? shortageWithout(view, node);
}

/** Returns a function that says what the nodes lack for a command. Null if the command places no data, or is invalid. */
export function commandCheck(
  state: ControllerStateMachine,
  proposed: ControllerCommand,
): ((view: CommandView) => string | null) | null {
  const command = controllerCommandSchema.safeParse(proposed).data;
  const planCheck = (draft: (map: ShardMap) => DraftResult, spec?: ReshardSpec) => (view: DemandView) => {
    const result = state.runningPlan() === null ? draft(view.map) : null;
    return result?.ok ? shortageOfPlan(view, result.draft, spec) : null;
  };
  switch (command?.kind) {
    case 'reshard':
      return planCheck((map) => draftReshard(map, nextShardId(map, state.retired()), command), command);
    case 'move':
      return planCheck((map) => draftMove(map, command.slots, command.to, command.downNodes));
    case 'balance':
      return planCheck((map) => draftBalance(map, command.moves, command.downNodes));
    case 'undo_plan': {
      const basis = state.undoBasis(command.plan);
      if (basis === null || undoObstacle(basis) !== null) return null;
      return planCheck((map) => draftUndo(map, nextShardId(map, state.retired()), { ...command, ...basis }));
    }
    case 'drain_node':
      return (view) => drainObstacle(state, view, command.node);
    case 'change_members':
      return ({ map, capacity }) => {
        const members = groupOf(map, command.group);
        const gaining = command.add.filter((node) => members !== undefined && !hasReplicaOn(members, node));
        const headroom = new Headroom(map, capacity);
        // An operator who names the node may use up its margin.
        return headroom.shortageFor(gaining, () => headroom.bytesOf(command.group), 1, 0);
      };
    default:
      return null;
  }
}

/**
 * The map while a reshard runs: new shards exist, and retiring ones still do. A shard that is split off is on the nodes
 * of its source, where it stays if it fits nowhere else. `replicas` is null if unchanged.
 */
export function mapDuringReshard(map: ShardMap, draft: PlanDraft, replicas: number | null): ShardMap {
  const unchanged = [...draft.retiring, ...draft.excludedShards];
  const resized = map.shards.map((shard) =>
    replicas === null || unchanged.includes(shard.id)
      ? shard
      : { ...shard, replicas, avoids: [...shard.avoids, ...draft.excludedNodes] },
  );
  const created = draft.newShards.map((shard) => newShardEntry(initialShard(map, shard), NO_SLOTS));
  return { ...map, shards: [...resized, ...created] };
}
