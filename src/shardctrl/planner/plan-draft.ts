/**
 * Turns a reshard, move or balance request into a draft plan. Dry runs and the state machine share these pure
 * functions, so a dry run shows exactly what would happen.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { nodeOfWorker } from '../../raft/transport/worker-id.ts';
import { MAX_SHARDS } from '../model/limits.ts';
import type { ShardBalance, ShardResize, SlotMove } from '../model/plan.ts';
import {
  activeNodes,
  countNodes,
  type PlacedShard,
  type ShardMap,
  type ShardWeight,
  shardName,
  workersOf,
} from '../model/shard-map.ts';
import {
  countSlots,
  includesSlots,
  intersectSlots,
  NO_SLOTS,
  type SlotRanges,
  subtractSlots,
} from '../model/slot-ranges.ts';
import { type ShareBy, SlotSizes, type SlotStatsSnapshot } from '../model/slot-stats.ts';
import { planByCount } from './count-planner.ts';
import { type Placement, placeShards, toleranceBeforePlan } from './placement.ts';
import { balanceOf } from './plan-balance.ts';
import { findParticipants, type Participants, type ReshardSpec, withSpecDefaults } from './reshard-spec.ts';
import { quorumWarnings, sizeWarnings, specWarnings } from './reshard-warnings.ts';
import { planResizes } from './resize-planner.ts';
import { planBySize } from './size-planner.ts';
import { markSplits, relocationsOf, type SplitCandidates, splitSourcesOf, withEmptySlots } from './split-planner.ts';

export interface PlanDraft {
  /** With the members that they have at the end of the plan. */
  readonly newShards: readonly PlacedShard[];
  /** Shards that the plan empties and then removes. */
  readonly retiring: readonly GroupId[];
  readonly resizes: readonly ShardResize[];
  readonly moves: readonly SlotMove[];
  /** Number of slots per shard after the plan. */
  readonly shares: readonly (readonly [shard: GroupId, slots: number])[];
  readonly warnings: readonly string[];
  readonly by: ShareBy;
  /** Only the weights that change. */
  readonly weights: readonly ShardWeight[];
  readonly excludedShards: readonly GroupId[];
  readonly excludedNodes: readonly NodeId[];
  readonly balance: readonly ShardBalance[];
}

export type DraftResult =
  | { readonly ok: true; readonly draft: PlanDraft }
  /** `missing` tells the operator why the plan is impossible. */
  | { readonly ok: false; readonly missing: string };

/** `nextShard` is the lowest shard id never used. */
export function draftReshard(map: ShardMap, nextShard: GroupId, request: ReshardSpec): DraftResult {
  const spec = withSpecDefaults(request);
  if (spec.shards < 1) return { ok: false, missing: 'at least one shard must be left to own the slots' };
  if (spec.shards > MAX_SHARDS) {
    return { ok: false, missing: `a cluster can have at most ${MAX_SHARDS} shards, requested ${spec.shards}` };
  }
  const growth = Math.max(0, spec.shards - map.shards.length);
  const created = Array.from({ length: growth }, (_, i) => nextShard + i);
  const found = findParticipants(map, created, spec);
  if (!found.ok) return found;
  const { participants, sizes } = found;
  if (spec.keepSlots && spec.shards !== map.shards.length)
    return { ok: false, missing: 'the number of shards changed concurrently; retry' };
  const splits = { sources: splitSourcesOf(map, spec), created };
  const { moves, equalized } = spec.keepSlots ? NO_MOVES : movesFor(participants, splits, spec.by, sizes);
  const placed = placeNew(map, created, moves, spec);
  // Shrinking places nothing, so a shortage of nodes does not matter.
  if (!placed.ok && (growth > 0 || spec.replicas !== null)) return placed;
  const newShards = placed.ok ? placed.shards : [];
  const resized = resizesFor(map, participants, spec);
  if (!resized.ok) return resized;
  const { resizes } = resized;
  const shares = sharesAfter(map, created, participants.retiring, moves);
  const weights = new Map([...participants.targets.map(({ id, weight }) => [id, weight] as const), ...spec.weights]);
  const draft: PlanDraft = {
    newShards,
    retiring: participants.retiring,
    resizes: [...resizes, ...relocationsOf(map, newShards, unavailableNodes(map, spec))],
    moves,
    shares,
    warnings: [
      ...(placed.ok ? placed.warnings : []),
      ...specWarnings(created, resizes, spec),
      ...quorumWarnings(map, moves, [...participants.retiring, ...resizes.map(({ shard }) => shard)], spec.downNodes),
      ...(sizes === null || spec.by === 'slots' || spec.keepSlots
        ? []
        : sizeWarnings({ participants, moves, shares, created, by: spec.by, equalized, sizes })),
    ],
    by: spec.by,
    weights: spec.weights.filter(([id, weight]) => map.shards.find((shard) => shard.id === id)?.weight !== weight),
    excludedShards: spec.excludeShards,
    excludedNodes: spec.excludeNodes,
    balance: balanceOf(map, created, moves, sizes, weights),
  };
  return { ok: true, draft };
}

/** A node that is being replaced cannot start a replica, even if the proposer does not see it as down. */
export const unavailableNodes = ({ replacing = [] }: ShardMap, { downNodes }: Required<ReshardSpec>): NodeId[] => [
  ...downNodes,
  ...replacing,
];

/** Chooses the members of the new shards. */
export function placeNew(
  map: ShardMap,
  created: readonly GroupId[],
  moves: readonly SlotMove[],
  spec: Required<ReshardSpec>,
): Placement {
  const { excludeNodes } = spec;
  const down = unavailableNodes(map, spec);
  const splits = moves.filter(({ split }) => split);
  const sources = new Map(splits.map(({ from, to }) => [to, map.shards.find(({ id }) => id === from)!]));
  const nodes = activeNodes(map).filter((node) => !excludeNodes.includes(nodeOfWorker(node.id)));
  const desiredReplicas = spec.replicas ?? Math.max(...map.shards.map((shard) => shard.replicas));
  // A shard that is rebuilding a replica is smaller only for the moment. It will grow as far as the cluster allows,
  // whichever nodes this plan excludes.
  const sizes = map.shards.map(({ members, replicas, rebuilds = [] }) =>
    rebuilds.length === 0 ? members.length : Math.min(replicas, countNodes(activeNodes(map))),
  );
  const replicas = spec.replicas ?? Math.max(...sizes);
  const placed = placeShards({
    level: map.level,
    nodes,
    existing: map.shards,
    newShards: created,
    replicas,
    desiredReplicas,
    down,
    sources,
    toleranceFor: toleranceBeforePlan(map),
  });
  if (excludeNodes.length === 0) return placed;
  return placed.ok
    ? { ...placed, shards: placed.shards.map((shard) => ({ ...shard, avoids: excludeNodes })) }
    : { ...placed, missing: `${placed.missing}; excluded nodes are not counted: ${excludeNodes.join(', ')}` };
}

function resizesFor(
  map: ShardMap,
  { included, retiring }: Participants,
  { replicas, downNodes, excludeNodes }: Required<ReshardSpec>,
): ReturnType<typeof planResizes> {
  if (replicas === null) return { ok: true, resizes: [] };
  const remaining = included.filter(({ id }) => !retiring.includes(id));
  const excluded = excludeNodes.flatMap((node) => workersOf(map, node).map(({ id }) => id));
  return planResizes(map, remaining, { replicas, isUp: (node) => !downNodes.includes(node), excluded });
}

interface PlannedMoves {
  readonly moves: readonly SlotMove[];
  /** The quantity actually equalized: `slots` if there is no data yet. */
  readonly equalized: ShareBy;
}

const NO_MOVES: PlannedMoves = { moves: [], equalized: 'slots' };

function movesFor(
  { included, retiring, targets }: Participants,
  splits: SplitCandidates,
  by: ShareBy,
  sizes: SlotSizes | null,
): PlannedMoves {
  const byCount = () => markSplits(planByCount(included, targets, splits), splits, countSlots);
  if (by === 'slots' || sizes === null) return { moves: byCount(), equalized: 'slots' };
  const sizeOf = (slots: SlotRanges): number => sizes.sum(slots)?.[by] ?? 0;
  if (included.some(({ slots }) => sizeOf(slots) > 0)) {
    const moves = markSplits(planBySize(included, targets, sizes.by(by), splits), splits, sizeOf);
    return { moves: moves.map((move) => withEmptySlots(move, included, sizes.by(by))), equalized: by };
  }
  // There is no data to go by, but new shards must still gain slots and retiring shards lose theirs.
  const changes = splits.created.length > 0 || retiring.length > 0;
  return { moves: changes ? byCount() : [], equalized: 'slots' };
}

/** Drafts a move of the given slots to one shard, skipping those it already owns. */
export function draftMove(
  map: ShardMap,
  slots: SlotRanges,
  to: GroupId,
  down: readonly NodeId[],
  stats: SlotStatsSnapshot | null = null,
): DraftResult {
  if (!map.shards.some((shard) => shard.id === to)) {
    const known = map.shards.map((shard) => shardName(shard.id)).join(', ');
    return { ok: false, missing: `there is no shard ${shardName(to)}; there are ${known}` };
  }
  const moves: SlotMove[] = [];
  for (const shard of map.shards) {
    const leaving = shard.id === to ? [] : intersectSlots(shard.slots, slots);
    if (leaving.length > 0) moves.push({ from: shard.id, to, slots: leaving });
  }
  return { ok: true, draft: draftOfMoves(map, moves, down, stats) };
}

/** Drafts the moves chosen by the balancer, checking only that they still match the map. */
export function draftBalance(
  map: ShardMap,
  moves: readonly SlotMove[],
  down: readonly NodeId[],
  stats: SlotStatsSnapshot | null = null,
): DraftResult {
  const left = new Map(map.shards.map(({ id, slots }) => [id, slots]));
  for (const { from, to, slots } of moves) {
    const owned = left.get(from) ?? NO_SLOTS;
    if (!left.has(to)) return { ok: false, missing: `shard ${shardName(to)} no longer exists; retry` };
    if (from === to || slots.length === 0 || !includesSlots(owned, slots)) {
      return { ok: false, missing: `${shardName(from)} no longer owns these slots; retry` };
    }
    left.set(from, subtractSlots(owned, slots));
  }
  return { ok: true, draft: draftOfMoves(map, moves, down, stats) };
}

/** Wraps explicit moves in a draft that creates and retires no shards. */
function draftOfMoves(
  map: ShardMap,
  moves: readonly SlotMove[],
  down: readonly NodeId[],
  stats: SlotStatsSnapshot | null,
): PlanDraft {
  const sizes = stats === null ? null : new SlotSizes(stats);
  return {
    newShards: [],
    retiring: [],
    resizes: [],
    moves,
    shares: sharesAfter(map, [], [], moves),
    warnings: quorumWarnings(map, moves, [], down),
    by: 'slots',
    weights: [],
    excludedShards: [],
    excludedNodes: [],
    balance: balanceOf(map, [], moves, sizes, new Map()),
  };
}

/** The number of slots of each shard once the moves are made. */
export function sharesAfter(
  map: ShardMap,
  added: readonly GroupId[],
  retired: readonly GroupId[],
  moves: readonly SlotMove[],
): [GroupId, number][] {
  const shares = new Map<GroupId, number>(map.shards.map((shard) => [shard.id, countSlots(shard.slots)]));
  for (const id of added) shares.set(id, 0);
  for (const { from, to, slots } of moves) {
    shares.set(from, shares.get(from)! - countSlots(slots));
    shares.set(to, shares.get(to)! + countSlots(slots));
  }
  for (const id of retired) shares.delete(id);
  return [...shares].sort((a, b) => a[0] - b[0]);
}
