/**
 * The preconditions of migration commands, as pure functions of one slot's state. They implement the guards table in
 * docs/design/migration.md and are tested against the model in test/model/move.pml.
 *
 * Move ids are fencing tokens: a command whose id is below the slot's `highestMove` belongs to a finished move and
 * changes nothing. Rounds fence the cutover attempts within a move in the same way.
 */
import { MoveOutcome, SlotState } from '../../../../shardctrl/index.ts';
import type { SlotControl } from '../state/slot-control.ts';
import type { Verdict } from './slot-transitions.ts';

const { None, Own, Exporting, Frozen, Importing } = SlotState;

const inMove = (control: SlotControl, slot: number, move: number): boolean => control.move[slot] === move;
const ended = (control: SlotControl, slot: number, move: number, outcome: MoveOutcome): boolean =>
  control.highestMove[slot] === move && control.outcome[slot] === outcome;

export function checkBeginExport(control: SlotControl, slot: number, move: number): Verdict {
  const state = control.state[slot];
  if ((state === Exporting || state === Frozen) && inMove(control, slot, move)) return 'ok';
  if (ended(control, slot, move, MoveOutcome.Undone)) return 'undone';
  if (move <= control.highestMove[slot]!) return 'stale';
  return state === Own ? 'do' : 'busy';
}

/** A page that arrives after `install` is `ok`: the digests matched, so its records are present. */
export function checkPage(control: SlotControl, slot: number, move: number): Verdict {
  const state = control.state[slot];
  if (state === Importing && inMove(control, slot, move)) return 'do';
  if (ended(control, slot, move, MoveOutcome.Aborted)) return 'aborted';
  if (ended(control, slot, move, MoveOutcome.Installed)) return 'ok';
  if (move <= control.highestMove[slot]!) return 'stale';
  return state === None ? 'do' : 'busy';
}

/**
 * A round freezes at most once. If a delayed Freeze of a thawed round took effect, the slots would stop being served
 * with no driver about to resume them.
 */
export function checkFreeze(control: SlotControl, slot: number, move: number, round: number): Verdict {
  const state = control.state[slot];
  if (!inMove(control, slot, move)) return 'stale';
  const last = control.freezeRound[slot]!;
  if (state === Exporting) return round > last ? 'do' : 'round_over';
  if (state !== Frozen) return 'stale';
  if (round === last) return 'frozen';
  return round < last ? 'round_over' : 'stale';
}

/** On `do`, the caller must still compare the digests. */
export function checkInstall(control: SlotControl, slot: number, move: number, round: number): Verdict {
  if (ended(control, slot, move, MoveOutcome.Installed)) return 'installed';
  if (ended(control, slot, move, MoveOutcome.Aborted)) return 'aborted';
  if (control.state[slot] !== Importing || !inMove(control, slot, move)) return 'stale';
  return round > control.fencedRound[slot]! ? 'do' : 'round_over';
}

/**
 * Install and Fence of a round race in the destination's log, and the first wins. `ok` therefore proves that the round
 * will never be installed, which is what allows the source to thaw.
 */
export function checkFence(control: SlotControl, slot: number, move: number, round: number): Verdict {
  if (ended(control, slot, move, MoveOutcome.Installed)) return 'installed';
  if (ended(control, slot, move, MoveOutcome.Aborted)) return 'aborted';
  if (control.state[slot] !== Importing || !inMove(control, slot, move)) return 'stale';
  return round > control.fencedRound[slot]! ? 'do' : 'ok';
}

export function checkThaw(control: SlotControl, slot: number, move: number, round: number): Verdict {
  const state = control.state[slot];
  if (!inMove(control, slot, move)) return 'stale';
  const last = control.freezeRound[slot]!;
  if (state === Frozen) {
    if (round === last) return 'do';
    return round < last ? 'thawed' : 'stale';
  }
  return state === Exporting && round <= last && round > 0 ? 'thawed' : 'stale';
}

/**
 * The abort is recorded even if no page has arrived yet. Otherwise a delayed page and Install could make this shard a
 * second owner after the source has resumed.
 */
export function checkAbortImport(control: SlotControl, slot: number, move: number): Verdict {
  const state = control.state[slot];
  if (ended(control, slot, move, MoveOutcome.Aborted)) return 'aborted';
  if (ended(control, slot, move, MoveOutcome.Installed)) return 'installed';
  if (state === Importing && inMove(control, slot, move)) return 'do';
  if (move < control.highestMove[slot]!) return 'ended';
  if (move === control.highestMove[slot]!) return 'stale';
  return state === None ? 'do' : 'busy';
}

/** The abort is recorded even if the move has not begun here, so that a delayed BeginExport is rejected. */
export function checkUnfreeze(control: SlotControl, slot: number, move: number): Verdict {
  const state = control.state[slot];
  if ((state === Exporting || state === Frozen) && inMove(control, slot, move)) return 'do';
  if (ended(control, slot, move, MoveOutcome.Undone)) return 'ok';
  if (move < control.highestMove[slot]!) return 'ended';
  if (move === control.highestMove[slot]!) return 'stale';
  return state === Own ? 'do' : 'busy';
}

export function checkRelease(control: SlotControl, slot: number, move: number): Verdict {
  if (control.state[slot] === Frozen && inMove(control, slot, move)) return 'do';
  if (ended(control, slot, move, MoveOutcome.Given) || move < control.highestMove[slot]!) return 'ok';
  return 'stale';
}
