/**
 * The commands that change slot ownership (see docs/design/migration.md). Each checks its guard on all of its slots
 * first, then applies to all of them or to none.
 *
 *   begin_export      := move:f64 slots is_split:u8 [child:f64 list(replica:f64 length:u16 node)]
 *   abort_import, unfreeze := move:f64 slots
 *   release           := move:f64 slots [install:position]
 *   freeze, fence, thaw := move:f64 round:f64 slots
 *   install           := move:f64 round:f64 slots digest:16 revision:f64 clock_ms:f64 freeze:position list(position)
 *                        [read_only_list]    -- see read-only-table.ts. It needs feature level 6.
 *   init              := slots
 */

import { DecodeError } from '../../../../raft/byte-reader.ts';
import {
  LEVEL_6,
  type MoveId,
  MoveOutcome,
  type SlotCommand,
  type SlotRanges,
  type SlotResponse,
  SlotState,
} from '../../../../shardctrl/index.ts';
import { type BodyCodec, type CommandDefinition, defineCommand } from '../commands/definition.ts';
import {
  POSITION_BYTES,
  readList,
  readPosition,
  readSlots,
  writeList,
  writePosition,
  writeSlots,
} from '../format/command-fields.ts';
import { EMPTY_LIST_BYTES, readReadOnlyList, writeReadOnlyList } from '../state/read-only-table.ts';
import type { SlotControl } from '../state/slot-control.ts';
import type { StoreState } from '../state/store-state.ts';
import { clearChanges } from './forget-command.ts';
import * as guards from './move-guards.ts';
import {
  checkSlots,
  disownSlots,
  resultOf,
  SLOT_RESULTS,
  startMove,
  stepSlots,
  type Verdict,
} from './slot-transitions.ts';
import { forkOf } from './split-fork.ts';

type Step<Kind> = Extract<SlotCommand, { kind: Kind }>;

interface StepSpec<Command extends SlotCommand>
  extends Pick<CommandDefinition<Command, SlotResponse>, 'kind' | 'tag' | 'apply'> {
  readonly extension?: CommandDefinition<Command, SlotResponse>['extension'];
  readonly codec: BodyCodec<Command>;
  guard(control: SlotControl, slot: number, move: MoveId, round: number): Verdict;
}

/** Defines a migration step whose `apply` runs only if `guard` allows it on every slot. */
function defineStep<Command extends SlotCommand>(spec: StepSpec<Command>): CommandDefinition<Command, SlotResponse> {
  return defineCommand<Command, SlotResponse>({
    kind: spec.kind,
    tag: spec.tag,
    extension: spec.extension,
    results: SLOT_RESULTS,
    ...spec.codec,
    apply(state, command, index, term) {
      const round = 'round' in command ? command.round : 0;
      const { control } = state.slots;
      const verdict = checkSlots(control, command.slots, (slot) => spec.guard(control, slot, command.move, round));
      return verdict === 'do' ? spec.apply(state, command, index, term) : resultOf(state, command.move, verdict);
    },
  });
}

export const MOVE_CODEC: BodyCodec<{ move: MoveId; slots: SlotRanges }> = {
  write: (writer, { move, slots }) => writeSlots(writer.f64(move), slots),
  read: (reader) => ({ move: reader.count('move'), slots: readSlots(reader) }),
};

const ROUND_CODEC: BodyCodec<{ move: MoveId; round: number; slots: SlotRanges }> = {
  write: (writer, { move, round, slots }) => writeSlots(writer.f64(move).f64(round), slots),
  read: (reader) => ({ move: reader.count('move'), round: reader.count('round'), slots: readSlots(reader) }),
};

/** Half the safe integer range, so that an installed revision cannot exhaust the counter. */
const MAX_REVISION = 2 ** 52;

/** Source: keeps serving the slots and starts tracking their changes. A duplicate does not fork again. */
export const beginExport = defineStep<Step<'begin_export'>>({
  kind: 'begin_export',
  tag: 10,
  codec: {
    write(writer, { child, ...common }) {
      MOVE_CODEC.write(writer, common);
      writer.u8(Number(child !== undefined));
      if (child === undefined) return;
      writer.f64(child.id);
      writeList(writer, child.members, ({ replica, node }) => writer.f64(replica).bytes16(Buffer.from(node)));
    },
    read(reader) {
      const common = MOVE_CODEC.read(reader);
      if (reader.u8('split flag') === 0) return common;
      const id = reader.count('new shard');
      const members = readList(reader, () => ({ replica: reader.count('replica'), node: `${reader.bytes16('node')}` }));
      if (members.length === 0) throw new DecodeError('has no members');
      return { ...common, child: { id, members } };
    },
  },
  guard: guards.checkBeginExport,
  apply(state, command, index) {
    const { move, slots } = command;
    state.fork = forkOf(state, command, index);
    clearChanges(state, state.dirtyKeys, slots);
    state.dirtyKeys.begin(slots);
    stepSlots(state, slots, startMove(SlotState.Exporting, move));
    return { kind: 'ok' };
  },
});

/** Source: stops serving the slots and returns a receipt with their digest. Locked slots do not freeze. */
export const freeze = defineStep<Step<'freeze'>>({
  kind: 'freeze',
  tag: 11,
  codec: ROUND_CODEC,
  guard: guards.checkFreeze,
  apply(state, { move, round, slots }, index) {
    if (state.txns.hasLocksIn(slots)) {
      // On `busy` the driver concludes that this round never froze, and neither fences nor thaws it. A delayed
      // duplicate could arrive after the locks are gone, so the round is used up to keep that from freezing the slots.
      stepSlots(state, slots, { freezeRound: round });
      return { kind: 'busy' };
    }
    stepSlots(state, slots, { state: SlotState.Frozen, freezeRound: round });
    const { revision, clockMs } = state;
    const totals = state.slots.rangeTotals(slots);
    state.receipts.put(state.rows, move, { kind: 'freeze', round, index, revision, clockMs, totals });
    return resultOf(state, move, 'frozen');
  },
});

/** Destination: takes ownership if its digest equals the source's. */
export const install = defineStep<Step<'install'>>({
  kind: 'install',
  tag: 12,
  extension: { level: LEVEL_6, isUsedBy: ({ readOnly }) => readOnly !== undefined },
  codec: {
    write(writer, command) {
      ROUND_CODEC.write(writer, command);
      const digest = Buffer.from(command.digest, 'hex');
      if (digest.length !== 16) throw new Error('invariant: a digest must have 32 hexadecimal digits');
      writer.raw(digest).f64(command.revision).f64(command.clockMs);
      writePosition(writer, command.handoff.freeze);
      writeList(writer, command.handoff.inherited, (position) => writePosition(writer, position));
      if (command.readOnly !== undefined) writeReadOnlyList(writer, command.readOnly);
    },
    read(reader) {
      const common = ROUND_CODEC.read(reader);
      const digest = reader.raw(16, 'digest').toString('hex');
      const revision = reader.count('revision');
      if (revision > MAX_REVISION) throw new DecodeError('has a revision out of range');
      const fields = { ...common, digest, revision, clockMs: reader.count('clock') };
      const freeze = readPosition(reader);
      const handoff = { freeze, inherited: readList(reader, () => readPosition(reader)) };
      return {
        ...fields,
        handoff,
        ...(reader.remaining >= EMPTY_LIST_BYTES && { readOnly: readReadOnlyList(reader) }),
      };
    },
  },
  guard: guards.checkInstall,
  apply(state, command, index) {
    const { move, round, slots, handoff } = command;
    const totals = state.slots.rangeTotals(slots);
    if (totals.digest !== command.digest) return { kind: 'mismatch', totals };
    endImport(state, slots);
    stepSlots(state, slots, { state: SlotState.Own, outcome: MoveOutcome.Installed, move: 0 });
    // Each shard has its own revision counter and clock. If the destination's were lower, a moved key could get a
    // revision that it has had before, which defeats conditional writes, and its expiry would be delayed.
    state.revision = Math.max(state.revision, command.revision);
    state.clockMs = Math.max(state.clockMs, command.clockMs);
    // Links the slots to the log of their source, for session tokens and watches.
    state.handoffs.merge(state.rows, [handoff.freeze, ...handoff.inherited]);
    state.history.append({ kind: 'arrived', freeze: handoff.freeze });
    // This shard's leader may have an outdated map, and the slots must not be writable until it has caught up.
    if (command.readOnly !== undefined) state.readOnly.merge(state.rows, command.readOnly);
    const { revision, clockMs } = state;
    state.receipts.put(state.rows, move, { kind: 'install', round, index, revision, clockMs, totals });
    return { kind: 'installed', index, totals };
  },
});

/** Destination: fences a cutover round, so that a delayed `install` of that round fails. */
export const fence = defineStep<Step<'fence'>>({
  kind: 'fence',
  tag: 13,
  codec: ROUND_CODEC,
  guard: guards.checkFence,
  apply(state, { round, slots }) {
    stepSlots(state, slots, { fencedRound: round });
    return { kind: 'ok' };
  },
});

/** Source: resumes serving after the destination has fenced the round. The export continues. */
export const thaw = defineStep<Step<'thaw'>>({
  kind: 'thaw',
  tag: 14,
  codec: ROUND_CODEC,
  guard: guards.checkThaw,
  apply(state, { move, slots }) {
    assertUnchangedSinceFreeze(state, move, slots);
    stepSlots(state, slots, { state: SlotState.Exporting });
    return { kind: 'thawed' };
  },
});

/** Destination: aborts the move and gives up the records that it has imported. */
export const abortImport = defineStep<Step<'abort_import'>>({
  kind: 'abort_import',
  tag: 15,
  codec: MOVE_CODEC,
  guard: guards.checkAbortImport,
  apply(state, { move, slots }) {
    endImport(state, slots);
    disownSlots(state, slots, move, MoveOutcome.Aborted);
    return { kind: 'aborted' };
  },
});

/** Source: aborts the export and keeps the slots. */
export const unfreeze = defineStep<Step<'unfreeze'>>({
  kind: 'unfreeze',
  tag: 16,
  codec: MOVE_CODEC,
  guard: guards.checkUnfreeze,
  apply(state, { move, slots }) {
    clearChanges(state, state.dirtyKeys, slots);
    stepSlots(state, slots, { state: SlotState.Own, outcome: MoveOutcome.Undone, move: 0, highestMove: move });
    return { kind: 'ok' };
  },
});

/** Source: releases slots that the destination has installed, which allows their rows to be deleted. */
export const release = defineStep<Step<'release'>>({
  kind: 'release',
  tag: 17,
  codec: {
    write(writer, command) {
      MOVE_CODEC.write(writer, command);
      if (command.install !== undefined) writePosition(writer, command.install);
    },
    read(reader) {
      const common = MOVE_CODEC.read(reader);
      return reader.remaining < POSITION_BYTES ? common : { ...common, install: readPosition(reader) };
    },
  },
  guard: guards.checkRelease,
  apply(state, { move, slots, install }) {
    assertUnchangedSinceFreeze(state, move, slots);
    if (install !== undefined) state.history.append({ kind: 'departed', slots, install });
    clearChanges(state, state.dirtyKeys, slots);
    disownSlots(state, slots, move, MoveOutcome.Given);
    return { kind: 'ok' };
  },
});

/** Assigns a new cluster's slots to their first owner. Idempotent, and rejected once a move has touched a slot. */
export const init = defineCommand<{ readonly kind: 'init'; readonly slots: SlotRanges }, SlotResponse>({
  kind: 'init',
  tag: 6,
  results: ['ok', 'stale'],
  write: (writer, { slots }) => writeSlots(writer, slots),
  read: (reader) => ({ slots: readSlots(reader) }),
  apply(state, { slots }) {
    const { control } = state.slots;
    const verdict = checkSlots(control, slots, (slot) => {
      if (control.highestMove[slot] !== 0) return 'stale';
      return control.state[slot] === SlotState.None ? 'do' : 'ok';
    });
    if (verdict === 'do') stepSlots(state, slots, { state: SlotState.Own });
    return { kind: verdict === 'stale' ? 'stale' : 'ok' };
  },
});

/**
 * The destination installs the slots as they were at the freeze. A write or a lock that the source accepted after it
 * would be lost with the release, so the source stops instead and keeps its copy.
 */
function assertUnchangedSinceFreeze(state: StoreState, move: MoveId, slots: SlotRanges): void {
  // A range may have been locked since, but its vote does not cover the frozen slots.
  if (state.txns.hasKeyLocksIn(slots)) throw new Error(`invariant: a frozen slot of move ${move} is locked`);
  if (state.receipts.get(move)?.totals.digest !== state.slots.rangeTotals(slots).digest)
    throw new Error(`invariant: the slots of move ${move} have changed since their freeze`);
}

export function endImport(state: StoreState, slots: SlotRanges): void {
  clearChanges(state, state.tombstones, slots);
  state.importMarks.close(slots);
}
