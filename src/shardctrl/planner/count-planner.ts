/**
 * Plans the moves that give every shard its weighted share of the slot count.
 *
 * Each share is its ideal (slots × weight / total weight) rounded down or up, with the rounding chosen to move the
 * fewest slots. Slots move only from shards above their share to shards below it. Ranges stay contiguous where
 * possible, to keep the map small.
 */

import type { GroupId } from '../../raft/index.ts';
import type { SlotMove } from '../model/plan.ts';
import {
  countSlots,
  normalizeSlots,
  SLOT_COUNT,
  type SlotRange,
  type SlotRanges,
  subtractSlots,
  unionSlots,
} from '../model/slot-ranges.ts';
import { NO_SPLITS, splitPairs } from './split-planner.ts';

export interface Holding {
  readonly id: GroupId;
  readonly slots: SlotRanges;
}

export interface Target {
  readonly id: GroupId;
  /** Positive; shares are proportional to it. */
  readonly weight: number;
}

/** Slots per target: within one of the ideal, adding up to `total`, and as close as possible to current holdings. */
export function fairShares(
  total: number,
  holdings: readonly Holding[],
  targets: readonly Target[],
  { sources } = NO_SPLITS,
): Map<GroupId, number> {
  const weights = targets.reduce((sum, target) => sum + target.weight, 0);
  const held = new Map(holdings.map((holding) => [holding.id, countSlots(holding.slots)]));
  const parts = targets.map((target) => {
    const ideal = (total * target.weight) / weights;
    const floor = Math.floor(ideal);
    const count = held.get(target.id) ?? 0;
    const splittable = sources.includes(target.id) ? count : 0;
    return { id: target.id, floor, fraction: ideal - floor, holdsExtra: count > floor, splittable };
  });
  let extra = total - parts.reduce((sum, part) => sum + part.floor, 0);
  // Round up first the shards that already hold the extra slot, so that it need not move.
  const order = [...parts].sort(
    (a, b) =>
      Number(a.fraction === 0) - Number(b.fraction === 0) ||
      Number(b.holdsExtra) - Number(a.holdsExtra) ||
      b.fraction - a.fraction ||
      // Evens out what the sources of splits give, so that no single slot is left over to copy.
      b.splittable - a.splittable ||
      a.id - b.id,
  );
  const shares = new Map<GroupId, number>();
  for (const part of order) {
    shares.set(part.id, part.floor + (extra > 0 ? 1 : 0));
    if (extra > 0) extra--;
  }
  return shares;
}

/** Returns at most one move per pair of shards, sorted by (from, to). Shards not in `targets` lose all their slots. */
export function planByCount(holdings: readonly Holding[], targets: readonly Target[], splits = NO_SPLITS): SlotMove[] {
  if (targets.length === 0) throw new Error('invariant: a plan needs a shard to move slots to');
  const total = holdings.reduce((sum, holding) => sum + countSlots(holding.slots), 0);
  const shares = fairShares(total, holdings, targets, splits);
  const slots = new Map<GroupId, SlotRanges>(targets.map((target) => [target.id, []]));
  for (const holding of holdings) slots.set(holding.id, holding.slots);
  const ids = [...slots.keys()].sort((a, b) => a - b);
  const surpluses = new Map(ids.map((id) => [id, countSlots(slots.get(id)!) - (shares.get(id) ?? 0)]));
  const surplus = (id: GroupId): number => surpluses.get(id)!;
  const moves: SlotMove[] = [];
  // Settles at least one of the two shards, so no pair occurs twice.
  const transfer = (from: GroupId, to: GroupId): void => {
    const count = Math.min(surplus(from), -surplus(to));
    const moved = pickSlots(slots.get(from)!, count, slots.get(to)!);
    slots.set(from, subtractSlots(slots.get(from)!, moved)).set(to, unionSlots(slots.get(to)!, moved));
    surpluses.set(from, surplus(from) - count).set(to, surplus(to) + count);
    moves.push({ from, to, slots: moved });
  };
  for (const [from, to] of splitPairs(splits, surplus)) transfer(from, to);
  const sources = ids.filter((id) => surplus(id) > 0);
  const destinations = ids.filter((id) => surplus(id) < 0);
  for (let g = 0, t = 0; g < sources.length && t < destinations.length;) {
    const from = sources[g]!;
    const to = destinations[t]!;
    transfer(from, to);
    if (surplus(from) === 0) g++;
    if (surplus(to) === 0) t++;
  }
  return moves.sort((a, b) => a.from - b.from || a.to - b.to);
}

/**
 * Picks `count` slots of `from`, minimizing fragmentation on both sides. The destination's slots are kept in a bitmap
 * because this runs during apply and a shard may have hundreds of ranges.
 */
function pickSlots(from: SlotRanges, count: number, destination: SlotRanges): SlotRanges {
  const rest = [...from];
  const picked: SlotRange[] = [];
  const taken = new Uint8Array(SLOT_COUNT);
  for (const [first, last] of destination) taken.fill(1, first, last + 1);
  for (let left = count; left > 0;) {
    const { at, piece } = nextPiece(rest, left, taken);
    rest.splice(at, 1, ...subtractSlots([rest[at]!], [piece]));
    taken.fill(1, piece[0], piece[1] + 1);
    picked.push(piece);
    left -= piece[1] - piece[0] + 1;
  }
  return normalizeSlots(picked);
}

interface Piece {
  /** Index of the range that contains the piece. */
  readonly at: number;
  readonly piece: SlotRange;
}

/**
 * Prefers a piece adjacent to the destination's slots, then the largest range that fits, then the end of the largest.
 */
function nextPiece(rest: readonly SlotRange[], left: number, taken: Uint8Array): Piece {
  let [whole, wholeLength] = [-1, 0];
  let [largest, largestLength] = [0, 0];
  for (let at = 0; at < rest.length; at++) {
    const [first, last] = rest[at]!;
    if (taken[first - 1] === 1) return { at, piece: [first, Math.min(last, first + left - 1)] };
    if (taken[last + 1] === 1) return { at, piece: [Math.max(first, last - left + 1), last] };
    const length = last - first + 1;
    if (length <= left && length > wholeLength) [whole, wholeLength] = [at, length];
    if (length > largestLength) [largest, largestLength] = [at, length];
  }
  if (whole !== -1) return { at: whole, piece: rest[whole]! };
  const last = rest[largest]![1];
  return { at: largest, piece: [last - left + 1, last] };
}
