/**
 * The commands that close a shard's slots for a restore and reopen them. In between, the slots are importing, with the
 * restore's id as their move id, and receive ordinary pages. See "Restore" in docs/design/backup.md.
 *
 *   restore_close  := move:f64 slots
 *   restore_open   := move:f64 slots revision:f64 clock_ms:f64
 *   restore_cancel := move:f64 slots discard:u8
 */
import {
  eachSlot,
  type MoveId,
  MoveOutcome,
  NO_SLOTS,
  type SlotRanges,
  type SlotResponse,
  SlotState,
} from '../../../../shardctrl/index.ts';
import { defineCommand } from '../commands/definition.ts';
import type { StoreState } from '../state/store-state.ts';
import { endImport, MOVE_CODEC } from './slot-commands.ts';
import { checkSlots, disownSlots, SLOT_RESULTS, startMove, stepSlots } from './slot-transitions.ts';

interface Step<Kind = string> {
  readonly kind: Kind;
  readonly move: MoveId;
  readonly slots: SlotRanges;
}

const COMMON = { results: SLOT_RESULTS, ...MOVE_CODEC };

/**
 * Returns how far the restore has come on this shard: `do` if it has not begun, `frozen` while the slots are closed,
 * `aborted` once their records are discarded, `stale` once it has ended, and `busy` if the shard does not own them yet.
 */
function progressOf({ slots: { control } }: StoreState, { move, slots }: Step) {
  return checkSlots(control, slots, (slot) => {
    const state = control.state[slot];
    if (move > control.highestMove[slot]!) return state === SlotState.Own ? 'do' : 'busy';
    if (move < control.highestMove[slot]! || state === SlotState.Own) return 'stale';
    return state === SlotState.Importing ? 'frozen' : 'aborted';
  });
}

/** Stops serving the slots and returns `frozen`, or returns `mismatch` if they have keys. */
export const restoreClose = defineCommand<Step<'restore_close'>, SlotResponse>({
  ...COMMON,
  kind: 'restore_close',
  tag: 46,
  apply(state, command, index) {
    const { move, slots } = command;
    const progress = progressOf(state, command);
    const totals = state.slots.rangeTotals(slots);
    if (progress === 'do') {
      if (totals.keys > 0) return { kind: 'mismatch', totals };
      // A prepared transaction may still create keys.
      if (state.txns.hasLocksIn(slots)) return { kind: 'busy' };
      stepSlots(state, slots, startMove(SlotState.Importing, move));
      // A slot without keys may still have idempotency records.
      for (const slot of eachSlot(slots)) if (state.slots.isEmpty(slot)) state.importMarks.open(slot);
    } else if (progress !== 'frozen') {
      return { kind: progress === 'busy' ? 'busy' : 'stale' };
    }
    return { kind: 'frozen', receipt: { ...totals, revision: state.revision, clockMs: state.clockMs, index } };
  },
});

type OpenCommand = Step<'restore_open'> & { readonly revision: number; readonly clockMs: number };

/** Serves the imported records. */
export const restoreOpen = defineCommand<OpenCommand, SlotResponse>({
  ...COMMON,
  kind: 'restore_open',
  tag: 47,
  write(writer, command) {
    MOVE_CODEC.write(writer, command);
    writer.f64(command.revision).f64(command.clockMs);
  },
  read: (reader) => ({
    ...MOVE_CODEC.read(reader),
    revision: reader.count('revision'),
    clockMs: reader.count('clock'),
  }),
  apply(state, command, index) {
    if (progressOf(state, command) !== 'frozen') return { kind: 'stale' };
    leaveImport(state, command, MoveOutcome.Installed);
    state.revision = Math.max(state.revision, command.revision);
    state.clockMs = Math.max(state.clockMs, command.clockMs);
    // The keys appeared without events, so no watch may continue past this entry.
    state.history.expire(index);
    return { kind: 'ok' };
  },
});

/**
 * Serves the slots again, and fences a late `restore_close`. With `discard`, it first disowns their records and returns
 * `busy`, and must then be repeated.
 */
export const restoreCancel = defineCommand<Step<'restore_cancel'> & { readonly discard: boolean }, SlotResponse>({
  ...COMMON,
  kind: 'restore_cancel',
  tag: 48,
  write(writer, command) {
    MOVE_CODEC.write(writer, command);
    writer.u8(Number(command.discard));
  },
  read: (reader) => ({ ...MOVE_CODEC.read(reader), discard: reader.u8('discard') === 1 }),
  claims: (state, command) => (progressOf(state, command) === 'aborted' ? command.slots : NO_SLOTS),
  apply(state, command) {
    const progress = progressOf(state, command);
    if (progress === 'stale' || progress === 'busy') return { kind: progress };
    if (command.discard && progress !== 'do' && state.slots.rangeTotals(command.slots).bytes > 0) {
      endImport(state, command.slots);
      disownSlots(state, command.slots, command.move, MoveOutcome.Aborted);
      return { kind: 'busy' };
    }
    leaveImport(state, command, MoveOutcome.Aborted);
    return { kind: 'ok' };
  },
});

function leaveImport(state: StoreState, { move, slots }: Step, outcome: MoveOutcome): void {
  endImport(state, slots);
  stepSlots(state, slots, { state: SlotState.Own, outcome, move: 0, highestMove: move });
}
