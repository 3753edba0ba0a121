/**
 * The steps of a move (resharding.md). Every slot of a command is judged first; the command is carried out on all of them
 * or on none.
 */
import {
  eachSlot,
  type MoveId,
  MoveOutcome,
  type SlotCommand,
  type SlotRanges,
  type SlotResponse,
  SlotState,
} from '../../../shardctrl/index.js';
import type { Receipt } from '../state/receipts.js';
import type { SlotControl } from '../state/slot-control.js';
import type { SlotStep } from '../state/slot-table.js';
import type { StoreState } from '../state/store-state.js';
import { clearChanges } from './forget-command.js';
import {
  checkAbortImport,
  checkBar,
  checkBeginExport,
  checkDelete,
  checkFreeze,
  checkInstall,
  checkThaw,
  checkUnfreeze,
  type Verdict,
} from './move-guards.js';

/** `index`: of the entry that is applied. */
export function applySlotCommand(state: StoreState, command: SlotCommand, index: number): SlotResponse {
  const { move, slots } = command;
  const verdict = judgeAll(slots, (slot) => judge(state.slots.control, slot, command));
  if (verdict !== 'do') return answerOf(state, command, verdict);
  switch (command.kind) {
    case 'begin_export':
      return take(state, command, beginExport, {
        state: SlotState.Exporting,
        outcome: MoveOutcome.Open,
        move,
        highestMove: move,
        freezeRound: 0,
        fencedRound: 0,
      });
    case 'freeze':
      return freeze(state, command, index);
    case 'install':
      return install(state, command, index);
    case 'bar':
      return take(state, command, nothing, { fencedRound: command.round });
    case 'thaw':
      take(state, command, nothing, { state: SlotState.Exporting });
      return { kind: 'thawed' };
    case 'abort_import':
      take(state, command, endImport, {
        state: SlotState.None,
        outcome: MoveOutcome.Aborted,
        move: 0,
        highestMove: move,
      });
      return { kind: 'aborted' };
    case 'unfreeze':
      return take(state, command, endExport, {
        state: SlotState.Own,
        outcome: MoveOutcome.Undone,
        move: 0,
        highestMove: move,
      });
    case 'delete':
      return give(state, command);
  }
}

function judge(control: SlotControl, slot: number, command: SlotCommand): Verdict {
  const { move } = command;
  switch (command.kind) {
    case 'begin_export':
      return checkBeginExport(control, slot, move);
    case 'freeze':
      return checkFreeze(control, slot, move, command.round);
    case 'install':
      return checkInstall(control, slot, move, command.round);
    case 'bar':
      return checkBar(control, slot, move, command.round);
    case 'thaw':
      return checkThaw(control, slot, move, command.round);
    case 'abort_import':
      return checkAbortImport(control, slot, move);
    case 'unfreeze':
      return checkUnfreeze(control, slot, move);
    case 'delete':
      return checkDelete(control, slot, move);
  }
}

/**
 * The common verdict. All slots of a move are in step, because every command of a move names the same slots; where they
 * are not, a refusal goes before an answer that a repetition would get, and nothing is done.
 */
export function judgeAll(slots: SlotRanges, judgeOne: (slot: number) => Verdict): Verdict {
  let common: Verdict | null = null;
  for (const [first, last] of slots) {
    for (let slot = first; slot <= last; slot++) {
      const verdict = judgeOne(slot);
      if (common === null || verdict === common) common = verdict;
      else common = worse(common, verdict);
    }
  }
  return common ?? 'stale';
}

/** Of two different verdicts the one that binds more; slots out of step are never half served. */
function worse(a: Verdict, b: Verdict): Verdict {
  for (const verdict of REFUSALS) if (a === verdict || b === verdict) return verdict;
  return 'stale';
}

const REFUSALS: readonly Verdict[] = ['stale', 'busy', 'round_over'];

/** The answer that goes with a verdict other than `do`. */
export function answerOf(
  state: StoreState,
  command: { readonly move: number },
  verdict: Exclude<Verdict, 'do'>,
): SlotResponse {
  if (verdict !== 'frozen' && verdict !== 'installed') return { kind: verdict };
  const receipt = state.receipts.get(command.move);
  if (receipt === null) throw new Error(`invariant: no receipt of move ${command.move}`);
  return verdict === 'frozen' ? frozen(receipt) : { kind: 'installed', index: receipt.index, sums: receipt.sums };
}

const frozen = ({ sums, revision, clockMs, index }: Receipt): SlotResponse => ({
  kind: 'frozen',
  receipt: { ...sums, revision, clock_ms: clockMs, index },
});

type Cleanup = (state: StoreState, slots: SlotRanges) => void;

const nothing: Cleanup = () => {};
const endExport: Cleanup = (state, slots) => clearChanges(state, state.dirtyKeys, slots);
const beginExport: Cleanup = (state, slots) => {
  endExport(state, slots);
  state.dirtyKeys.begin(slots);
};
const endImport: Cleanup = (state, slots) => {
  clearChanges(state, state.tombstones, slots);
  for (const slot of eachSlot(slots)) state.importMarks.close(slot);
};

function take(
  state: StoreState,
  command: { readonly slots: SlotRanges },
  cleanup: Cleanup,
  step: SlotStep,
): SlotResponse {
  cleanup(state, command.slots);
  for (const slot of eachSlot(command.slots)) stepSlot(state, slot, step);
  return { kind: 'ok' };
}

export function stepSlot(state: StoreState, slot: number, step: SlotStep): void {
  const { control } = state.slots;
  const served = control.serves(slot);
  const over = state.slots.step(slot, step);
  if (!served && control.serves(slot)) {
    state.due.keys.slotServed();
    state.due.idempotency.slotServed();
  }
  if (step.state === SlotState.Own || step.state === SlotState.None) state.exported.evict(slot);
  if (over !== 0) state.receipts.drop(state.rows, over);
}

function freeze(state: StoreState, command: Extract<SlotCommand, { kind: 'freeze' }>, index: number): SlotResponse {
  const { move, round, slots } = command;
  take(state, command, nothing, { state: SlotState.Frozen, freezeRound: round });
  const { revision, clockMs } = state;
  const receipt: Receipt = { kind: 'freeze', round, index, revision, clockMs, sums: state.slots.rangeTotals(slots) };
  state.receipts.put(state.rows, move, receipt);
  return frozen(receipt);
}

function install(state: StoreState, command: Extract<SlotCommand, { kind: 'install' }>, index: number): SlotResponse {
  const { move, round, slots, digest } = command;
  const sums = state.slots.rangeTotals(slots);
  if (sums.digest !== digest) return { kind: 'mismatch', sums };
  take(state, command, endImport, { state: SlotState.Own, outcome: MoveOutcome.Installed, move: 0 });
  state.revision = Math.max(state.revision, command.revision);
  state.clockMs = Math.max(state.clockMs, command.clock_ms);
  const { revision, clockMs } = state;
  state.receipts.put(state.rows, move, { kind: 'install', round, index, revision, clockMs, sums });
  return { kind: 'installed', index, sums };
}

/** Delete: the slots are given away. What holds no records has nothing to purge. */
function give(state: StoreState, command: Extract<SlotCommand, { kind: 'delete' }>): SlotResponse {
  take(state, command, endExport, { state: SlotState.Purging, outcome: MoveOutcome.Given });
  endPurge(state, command.move, command.slots);
  return { kind: 'ok' };
}

/** Slots that move `move` gave away and that hold nothing any more are at NONE. */
export function endPurge(state: StoreState, move: MoveId, slots: SlotRanges): void {
  const { control } = state.slots;
  for (const [first, last] of slots) {
    for (let slot = first; slot <= last; slot++) {
      const over =
        control.state[slot] === SlotState.Purging && control.move[slot] === move && state.slots.isEmpty(slot);
      if (over) stepSlot(state, slot, { state: SlotState.None, move: 0 });
    }
  }
}

/**
 * The first owner of slots of a new cluster, whatever else the shard has been given meanwhile: what no move has touched was never
 * anybody else's. A repetition is `ok`.
 */
export function applyInit(state: StoreState, slots: SlotRanges): SlotResponse {
  const { control } = state.slots;
  const verdict = judgeAll(slots, (slot) => {
    if (control.highestMove[slot] !== 0) return 'stale';
    return control.state[slot] === SlotState.None ? 'do' : 'ok';
  });
  if (verdict !== 'do') return { kind: verdict === 'ok' ? 'ok' : 'stale' };
  take(state, { slots }, nothing, { state: SlotState.Own });
  return { kind: 'ok' };
}
