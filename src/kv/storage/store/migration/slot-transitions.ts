/** Helpers for migration commands: evaluate a guard over a set of slots, build the result and change slot states. */
import {
  type MoveId,
  MoveOutcome,
  type SlotRanges,
  type SlotResponse,
  SlotState,
} from '../../../../shardctrl/index.ts';
import type { SlotControl } from '../state/slot-control.ts';
import type { SlotStep } from '../state/slot-table.ts';
import type { StoreState } from '../state/store-state.ts';

export const SLOT_RESULTS: readonly SlotResponse['kind'][] = [
  'ok',
  'frozen',
  'installed',
  'aborted',
  'undone',
  'thawed',
  'ended',
  'stale',
  'round_over',
  'mismatch',
  'busy',
];

/** `do` means apply the step. Any other verdict is the command's result, and nothing changes. */
export type Verdict = 'do' | Exclude<SlotResponse['kind'], 'mismatch'>;

/** In order of precedence. */
const REJECTIONS: readonly Verdict[] = ['stale', 'busy', 'round_over'];

/**
 * Returns the verdict for a set of slots. They normally agree, because all commands of a move name the same slots. If
 * they disagree, the verdict is a rejection. `guard` may depend only on the slot's entry in `control`.
 */
export function checkSlots(control: SlotControl, slots: SlotRanges, guard: (slot: number) => Verdict): Verdict {
  let common: Verdict | null = null;
  for (const [first, last] of slots) {
    control.eachRun(first, last + 1, (slot) => {
      const verdict = guard(slot);
      common = common === null || verdict === common ? verdict : rejectionFor(common, verdict);
    });
  }
  return common ?? 'stale';
}

const rejectionFor = (a: Verdict, b: Verdict): Verdict =>
  REJECTIONS.find((kind) => kind === a || kind === b) ?? 'stale';

/** Returns the result of a command that was rejected or had already been applied. */
export function resultOf(state: StoreState, move: MoveId, verdict: Exclude<Verdict, 'do'>): SlotResponse {
  if (verdict !== 'frozen' && verdict !== 'installed') return { kind: verdict };
  const receipt = state.receipts.get(move);
  if (receipt === undefined) throw new Error(`invariant: no receipt of move ${move}`);
  const { totals, revision, clockMs, index } = receipt;
  return verdict === 'frozen'
    ? { kind: 'frozen', receipt: { ...totals, revision, clockMs, index } }
    : { kind: 'installed', index, totals };
}

/** Returns the step that starts an export or an import. */
export function startMove(state: SlotState, move: MoveId): SlotStep {
  return { state, outcome: MoveOutcome.Open, move, highestMove: move, freezeRound: 0, fencedRound: 0 };
}

export function stepSlots(state: StoreState, slots: SlotRanges, step: SlotStep): void {
  const { control } = state.slots;
  for (const [first, last] of slots) control.eachRun(first, last + 1, (slot, end) => stepRun(state, slot, end, step));
}

/** Changes the state of the equal slots `[slot, end)` and updates what depends on it: expiry hints and receipts. */
function stepRun(state: StoreState, slot: number, end: number, step: SlotStep): void {
  const { control } = state.slots;
  const wasServed = control.serves(slot);
  const obsoleteMove = state.slots.step(slot, step, end);
  if (control.state[slot] !== SlotState.None && state.unowned.marked.hasAnySlot([[slot, end - 1]]))
    throw new Error(`invariant: slot ${slot} was claimed before its unowned rows were deleted`);
  if (wasServed && !control.serves(slot)) state.recent.addMovedSlots([[slot, end - 1]]);
  if (!wasServed && control.serves(slot)) for (const hint of state.due) hint.slotServed();
  if (obsoleteMove !== 0) state.receipts.delete(state.rows, obsoleteMove);
}

/**
 * Gives up slots, whatever their state, in time proportional to their number. Their records leave the replicated state
 * at once, and each replica deletes the rows later (see docs/design/cleanup.md).
 */
export function disownSlots(state: StoreState, slots: SlotRanges, move: MoveId, outcome: MoveOutcome): void {
  if (state.slots.rangeTotals(slots).idempotencyRecords > 0) state.dropPackedRecords(slots);
  const { filled, bytes } = state.slots.clearTotals(slots);
  state.quotaCounts.dropSlots(slots);
  if (filled.length > 0) state.unowned.markSlots(filled, bytes);
  stepSlots(state, slots, { state: SlotState.None, outcome, move: 0, highestMove: move });
}
