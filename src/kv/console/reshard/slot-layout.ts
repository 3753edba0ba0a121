/** Computes what the slot map draws, and how far a plan has come. */
import {
  countSlots,
  includesSlots,
  intersectSlots,
  parseSlots,
  type SlotRanges,
  subtractSlots,
} from '../../../shardctrl/model/slot-ranges.ts';
import type { PlanMoveView, PlanView } from '../../client/index.ts';

export type Owners = readonly { readonly id: string; readonly slots: string }[];

/** Consecutive slots with one owner and, if they are still to move, one destination. */
export interface Segment {
  readonly first: number;
  readonly last: number;
  readonly owner: string;
  readonly to: string | null;
}

export function rangesOf(text = ''): SlotRanges {
  const parsed = parseSlots(text);
  return parsed.ok ? parsed.slots : [];
}

/** Returns the segments of all owned slots, in slot order. */
export function segmentsOf(owners: Owners, moves: readonly Pick<PlanMoveView, 'from' | 'to' | 'slots'>[]): Segment[] {
  const segments: Segment[] = [];
  for (const { id: owner, slots } of owners) {
    let staying = rangesOf(slots);
    for (const move of moves.filter(({ from }) => from === owner)) {
      const leaving = intersectSlots(staying, rangesOf(move.slots));
      staying = subtractSlots(staying, leaving);
      for (const [first, last] of leaving) segments.push({ first, last, owner, to: move.to });
    }
    for (const [first, last] of staying) segments.push({ first, last, owner, to: null });
  }
  return segments.sort((a, b) => a.first - b.first);
}

/** Returns the parts of the segments that lie within an inclusive range. */
export const clip = (segments: readonly Segment[], first: number, last: number): Segment[] =>
  segments
    .filter((segment) => segment.first <= last && segment.last >= first)
    .map((segment) => ({ ...segment, first: Math.max(segment.first, first), last: Math.min(segment.last, last) }));

export const isActive = (plan: { readonly state: string } | null | undefined): boolean =>
  plan?.state === 'running' || plan?.state === 'paused';

/** Counts the slots that a move has handed over. The current owners count only while it runs. */
export function movedSlots(move: PlanMoveView, owners: Owners): number {
  if (move.ending !== undefined) return move.ending.forward.slot_count;
  if (move.phase === 'done') return move.slot_count;
  return countSlots(intersectSlots(rangesOf(move.slots), rangesOf(owners.find(({ id }) => id === move.to)?.slots)));
}

/** True if the shards and their slots are those that a dry run has assumed. */
export function startsFrom(plan: Pick<PlanView, 'balance' | 'new_shards' | 'moves'>, owners: Owners): boolean {
  const slots = new Map(owners.map((owner) => [owner.id, rangesOf(owner.slots)]));
  const created = new Set(plan.new_shards?.map(({ id }) => id));
  const assumed = (plan.balance ?? []).filter(({ shard }) => !created.has(shard));
  return (
    assumed.length === owners.length &&
    assumed.every(({ shard, slots_before }) => slots.has(shard) && countSlots(slots.get(shard)!) === slots_before) &&
    plan.moves.every((move) => includesSlots(slots.get(move.from) ?? [], rangesOf(move.slots)))
  );
}
