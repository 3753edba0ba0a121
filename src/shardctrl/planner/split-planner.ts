/**
 * Decides which moves of a reshard are splits. A new shard can start from the checkpoint of one source, on that
 * source's nodes. It gets any other slots by copying, and reaches its own nodes by a membership change.
 */

import type { GroupId } from '../../raft/index.ts';
import { nodeOfWorker } from '../../raft/transport/worker-id.ts';
import type { ShardResize, SlotMove } from '../model/plan.ts';
import { groupOf, hasMajority, ledBy, nodesOf, type PlacedShard, type ShardMap } from '../model/shard-map.ts';
import { containsSlot, eachSlot, type SlotRanges, slotsOf } from '../model/slot-ranges.ts';
import type { ReshardSpec } from './reshard-spec.ts';

export interface SplitCandidates {
  readonly sources: readonly GroupId[];
  readonly created: readonly GroupId[];
}

export const NO_SPLITS: SplitCandidates = { sources: [], created: [] };

/**
 * Narrows the sources that the request allows. A split must not put a replica on an excluded node, and a source without
 * a quorum would block the new shard's other moves.
 */
export function splitSourcesOf(map: ShardMap, spec: Required<ReshardSpec>): GroupId[] {
  return map.shards
    .filter(({ id }) => spec.splitSources.includes(id) && !spec.excludeShards.includes(id))
    .filter((shard) => !nodesOf(shard).some((node) => spec.excludeNodes.includes(nodeOfWorker(node))))
    .filter((shard) => hasMajority(nodesOf(shard), (node) => !spec.downNodes.includes(node)))
    .map(({ id }) => id);
}

/**
 * Pairs each new shard, the largest first, with the source that has the most left to give, so that little remains to
 * be copied. The caller moves slots between a pair, and so changes `surplusOf`, before it takes the next one.
 */
export function* splitPairs(
  { sources, created }: SplitCandidates,
  surplusOf: (shard: GroupId) => number,
): Generator<readonly [from: GroupId, to: GroupId]> {
  if (sources.length === 0) return;
  for (const to of created.toSorted((a, b) => surplusOf(a) - surplusOf(b))) {
    const from = sources.reduce((best, source) => (surplusOf(source) > surplusOf(best) ? source : best));
    if (surplusOf(from) > 0 && surplusOf(to) < 0) yield [from, to];
  }
}

/** Turns the largest eligible move into each new shard into a split. */
export function markSplits(
  moves: readonly SlotMove[],
  { sources, created }: SplitCandidates,
  sizeOf: (slots: SlotRanges) => number,
): SlotMove[] {
  const largest = new Map<GroupId, SlotMove>();
  for (const move of moves) {
    if (!sources.includes(move.from) || !created.includes(move.to)) continue;
    const best = largest.get(move.to);
    if (best === undefined || sizeOf(move.slots) > sizeOf(best.slots)) largest.set(move.to, move);
  }
  return moves.map((move) => (largest.get(move.to) === move ? { ...move, split: true } : move));
}

/**
 * Extends a split that was planned by size: each empty slot of the source goes with the non-empty slot before it, or
 * else with the first one. This costs nothing, keeps ranges contiguous and gives the new shard its share of new keys.
 */
export function withEmptySlots(
  move: SlotMove,
  holdings: readonly { readonly id: GroupId; readonly slots: SlotRanges }[],
  sizeOf: (slot: number) => number,
): SlotMove {
  if (!move.split) return move;
  const owned = [...eachSlot(holdings.find(({ id }) => id === move.from)!.slots)];
  const moving: number[] = [];
  let neighbor = owned.find((slot) => sizeOf(slot) > 0)!;
  for (const slot of owned) {
    if (sizeOf(slot) > 0) neighbor = slot;
    if (containsSlot(move.slots, neighbor)) moving.push(slot);
  }
  return { ...move, slots: slotsOf(moving) };
}

/** A new shard as it enters the map. */
export function initialShard(map: ShardMap, shard: PlacedShard): PlacedShard {
  if (shard.splitFrom === undefined) return shard;
  return { ...shard, members: ledBy(groupOf(map, shard.splitFrom)!.members, shard.members[0]!.node) };
}

/**
 * The membership changes that take split-off shards to their nodes. A placement that lacks nodes or needs one that is
 * down is left to automatic repair, so that the plan does not wait for it.
 */
export function relocationsOf(map: ShardMap, placed: readonly PlacedShard[], down: readonly string[]): ShardResize[] {
  return placed.flatMap((shard) => {
    const [before, after] = [nodesOf(initialShard(map, shard)), nodesOf(shard)];
    const added = after.filter((node) => !before.includes(node));
    if (added.length === 0 && after.length === before.length) return [];
    if (after.length !== shard.replicas || added.some((node) => down.includes(node))) return [];
    return { shard: shard.id, before, after, phase: 'waiting' };
  });
}
