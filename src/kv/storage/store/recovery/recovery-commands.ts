/**
 * The commands that settle slot ownership after a lost majority. See docs/design/recovery.md. Their `move` exceeds the
 * id of every move that began before the recovery.
 *
 *   fence_moves := move:f64
 *   reassign    := move:f64 revision:f64 forced:u8 serves:u8 [slots]
 */
import {
  ALL_SLOTS,
  containsSlot,
  type MoveId,
  MoveOutcome,
  NO_SLOTS,
  SLOT_COUNT,
  type SlotRanges,
  SlotState,
  subtractSlots,
} from '../../../../shardctrl/index.ts';
import { defineCommand } from '../commands/definition.ts';
import { readSlots, writeSlots } from '../format/command-fields.ts';
import { disownSlots, stepSlots } from '../migration/slot-transitions.ts';
import { slotsWhere } from '../state/slot-sets.ts';
import type { StoreState } from '../state/store-state.ts';

const { None, Own, Frozen, Importing } = SlotState;

type Outcome = { readonly kind: 'ok' } | { readonly kind: 'stale' };

interface ReassignCommand {
  readonly kind: 'reassign';
  readonly move: MoveId;
  /** The new minimum of the revision counter. */
  readonly revision: number;
  /** The shard may have lost entries. */
  readonly forced: boolean;
  readonly slots: SlotRanges;
}

const isSuperseded = ({ slots }: StoreState, move: MoveId): boolean =>
  slots.control.highestMove.some((highest) => highest > move);

/**
 * Keeps earlier moves from installing or releasing slots. Slots with a usable copy keep their
 * `highestMove`, by which the copies are compared.
 */
export const fenceMoves = defineCommand<{ readonly kind: 'fence_moves'; readonly move: MoveId }, Outcome>({
  kind: 'fence_moves',
  tag: 50,
  results: ['ok', 'stale'],
  write: (writer, { move }) => writer.f64(move),
  read: (reader) => ({ move: reader.count('move') }),
  apply(state, { move }) {
    if (isSuperseded(state, move)) return { kind: 'stale' };
    const slotsIn = (...states: number[]) => slotsWhere(state.slots.control.state, (each) => states.includes(each));
    // Source and destination get different ids, so that they cannot continue their move under a new one.
    stepSlots(state, slotsIn(Frozen), { move, freezeRound: 0 });
    stepSlots(state, slotsIn(Importing), { move: 0 });
    stepSlots(state, slotsIn(None), { highestMove: move, outcome: MoveOutcome.Open });
    return { kind: 'ok' };
  },
});

/** Ends all moves, serves `slots` and disowns all others. */
export const reassign = defineCommand<ReassignCommand, Outcome>({
  kind: 'reassign',
  tag: 51,
  results: ['ok', 'stale'],
  write(writer, { move, revision, forced, slots }) {
    writer
      .f64(move)
      .f64(revision)
      .u8(Number(forced))
      .u8(Number(slots.length > 0));
    if (slots.length > 0) writeSlots(writer, slots);
  },
  read: (reader) => ({
    move: reader.count('move'),
    revision: reader.count('revision'),
    forced: reader.u8('forced') === 1,
    slots: reader.u8('serves') === 1 ? readSlots(reader) : NO_SLOTS,
  }),
  claims: (state, { move, slots }) => (isSuperseded(state, move) ? NO_SLOTS : slots),
  apply(state, { move, revision, forced, slots }, index) {
    if (isSuperseded(state, move)) return { kind: 'stale' };
    const { control } = state.slots;
    let breaksHistory = forced;
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const owns = containsSlot(slots, slot);
      // Watchers cannot follow a slot that arrives or departs without a marker.
      breaksHistory ||= owns !== control.serves(slot) || control.state[slot] === Frozen;
    }
    state.importMarks.close(ALL_SLOTS);
    stepSlots(state, slots, { state: Own, outcome: MoveOutcome.Open, move: 0, highestMove: move });
    disownSlots(state, subtractSlots(ALL_SLOTS, slots), move, MoveOutcome.Open);
    for (const prepared of state.txns.allPrepared()) {
      if (prepared.keys.some(({ slot }) => !control.serves(slot))) state.txns.unlock(state.rows, prepared);
    }
    if (breaksHistory) state.history.expire(index);
    state.revision = Math.max(state.revision, revision);
    return { kind: 'ok' };
  },
});
