/**
 * Reports where the slots of a cancelled or failed plan end up: installed slots stay at the destination, and the rest
 * are rolled back.
 */
import {
  countSlots,
  formatSlots,
  NO_SLOTS,
  type PlanMove,
  type PlanState,
  type SlotBatch,
  type SlotRanges,
  shardName,
  subtractSlots,
  unionSlots,
} from '../../../../shardctrl/index.ts';
import type { MoveEndingView } from '../../../api/index.ts';

const slotSet = (slots: SlotRanges) => ({ slots: formatSlots(slots), slot_count: countSlots(slots) });

/** Includes a plan that completed because it was cancelled too late. */
const wasStopped = ({ ending, status, reason }: PlanState): boolean =>
  ending !== null || status === 'cancelled' || status === 'failed' || (status === 'done' && reason !== null);

/** Returns null unless the plan was cancelled or failed. `batches` are the move's batches in flight. */
export function endingOf(plan: PlanState, move: PlanMove, batches: readonly SlotBatch[]): MoveEndingView | null {
  if (!wasStopped(plan)) return null;
  const undoing = batches
    .filter(({ phase }) => phase !== 'published')
    .reduce((slots, batch) => unionSlots(slots, batch.slots), NO_SLOTS);
  const kept = subtractSlots(move.slots, unionSlots(move.moved, undoing));
  const untouched = subtractSlots(kept, move.undone);
  return {
    outcome: undoing.length > 0 ? 'undoing' : move.moved.length > 0 ? 'forward' : 'undone',
    forward: slotSet(move.moved),
    undoing: slotSet(undoing),
    undone: slotSet(move.undone),
    not_begun: slotSet(untouched),
    why: explain(move, { undoing, untouched, purging: batches.some(({ phase }) => phase === 'published') }),
  };
}

const plural = (slots: SlotRanges): string => {
  const count = countSlots(slots);
  return `${count} ${count === 1 ? 'slot' : 'slots'}`;
};

interface Parts {
  readonly undoing: SlotRanges;
  readonly untouched: SlotRanges;
  /** The source is still deleting the data of moved slots. */
  readonly purging: boolean;
}

function explain(move: PlanMove, { undoing, untouched, purging }: Parts): string {
  const [from, to] = [shardName(move.from), shardName(move.to)];
  const parts: string[] = [];
  if (undoing.length > 0) {
    parts.push(`${plural(undoing)} in flight will roll back to ${from}, unless ${to} has already taken them over`);
  }
  if (move.moved.length > 0) {
    const late = move.forward.length > 0 ? `, ${countSlots(move.forward)} of them while the plan was stopping` : '';
    const rest = purging ? `; ${from} is deleting its copy` : '';
    parts.push(`${plural(move.moved)} had moved and stay at ${to}${late}${rest}`);
  }
  if (move.undone.length > 0) parts.push(`${plural(move.undone)} in flight were rolled back to ${from}`);
  if (untouched.length > 0) parts.push(`${plural(untouched)} had not begun and stay at ${from}`);
  return parts.join('; ');
}
