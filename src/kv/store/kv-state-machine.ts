/**
 * A shard's replicated state: which slots it serves, their records, what is remembered of writes. Deterministic: time comes
 * with the entries (the leader's stamps), the rest from rows.
 *
 * This file joins the parts: writes.ts, idempotency.ts, expiry.ts, moves.ts (guards in move-guards.ts), pages.ts change the
 * state; lists.ts, exports.ts and the queries here only read it.
 */
import type { Entry, StateEngine, StateMachine, ViewableRows } from '../../raft/index.js';
import {
  type MoveId,
  NO_SLOTS,
  SLOT_COUNT,
  type SlotRanges,
  SlotState,
  type SlotStats,
  type SlotTotals,
  slotOfKey,
  slotsOf,
} from '../../shardctrl/index.js';
import { decodeHeader, stampOf } from './command-codec.js';
import { type ExpireCommand, mayBeDue, nextExpireCommand } from './commands/expire.js';
import { listPage } from './commands/list.js';
import { asBuffer } from './format/byte-reader.js';
import { malformed } from './format/command-fields.js';
import { recordKey } from './format/key-layout.js';
import { decodeCheckedRecord } from './format/record-codec.js';
import type { ListPage, ListRequest, LookupResult } from './format/types.js';
import { type ExportCursor, type ExportPage, exportRecords } from './migration/export-scan.js';
import { type ForgetCommand, hasTrackedChanges, nextForgetCommand } from './migration/forget-command.js';
import { PurgeScan } from './migration/purge-scan.js';
import type { AnyDefinition, KvCommand, KvResult } from './registry.js';
import { rowFault } from './row-faults.js';
import { isDue } from './state/record-table.js';
import { slotsWhere } from './state/slot-sets.js';
import { type KeyChangeListener, StoreState } from './state/store-state.js';
import type { JournalSize } from './state/totals-table.js';
import { Checkpoint } from './verify/checkpoint.js';
import { copyMemoryState } from './verify/memory-state.js';

type CheckpointCallback = (checkpoint: Checkpoint | null) => void;

const MISSING: LookupResult = { kind: 'missing' };

export class KvStateMachine implements StateMachine {
  #state: StoreState | null = null;
  /** What `servedSlots` last said, and the slots' states then: they change rarely, and to compare is quicker than to look. */
  #served: SlotRanges = NO_SLOTS;
  readonly #servedStates = new Uint8Array(SLOT_COUNT);
  /** Who waits for which mark. Of this process: a mark that nobody waits for does nothing. */
  readonly #checkpointCallbacks = new Map<string, CheckpointCallback>();
  readonly #journal: JournalSize | undefined;
  readonly #onKeyChange: KeyChangeListener | undefined;

  /** `journal`: of changed sums. The longer, the more is read at open, and the less often what all slots hold is written. */
  constructor(journal?: JournalSize, onKeyChange?: KeyChangeListener) {
 this.#onKeyChange = onKeyChange;
    this.#journal = journal;
  }

  /** Rejects with `DamagedState`, or with a clear error for a layout that this build does not know. */
  async open(engine: StateEngine, rows: ViewableRows): Promise<void> {
    this.#state = await StoreState.open(engine, rows, this.#journal);
 this.#state.onKeyChange = this.#onKeyChange;
 this.#state.onMark = (token, index) => this.#takeCheckpoint(rows, token, index);
  }

  get #opened(): StoreState {
    if (this.#state === null) throw new Error('invariant: the state machine is not open');
    return this.#state;
  }

  /** Throws only `DamagedState`: a row of this replica is not what was written. Any bytes give a result. */
  apply(entry: Entry): KvResult {
    const bytes = asBuffer(entry.data);
    let definition: AnyDefinition;
    let command: KvCommand;
    try {
      definition = decodeHeader(bytes);
      command = definition.decode(bytes);
    } catch (error) {
      return malformed(error);
    }
    const state = this.#opened;
    if (!definition.ignoresStamp) state.clockMs = Math.max(state.clockMs, stampOf(bytes));
    return definition.apply(state, command, entry.index);
  }

  /** Only the first `mark` with a token counts, so all replicas that expect it use the same index. */
  #takeCheckpoint(rows: ViewableRows, token: string, index: number): void {
    const callback = this.#checkpointCallbacks.get(token);
    if (callback === undefined) return;
    this.#checkpointCallbacks.delete(token);
    const memory = copyMemoryState(this.#opened, index);
    rows.view((snapshot) => callback(snapshot === null ? null : new Checkpoint(snapshot, memory)));
  }

  /**
   * From now on the mark of this token fixes a view of the rows as they are then, which `taken` closes; null: it never will, for
   * this state has come to its end. Returns how to stop waiting.
   */
  expectCheckpoint(token: string, callback: CheckpointCallback): () => void {
    this.#checkpointCallbacks.set(token, callback);
    return () => this.#checkpointCallbacks.delete(token);
  }

  /** The mark of this token has not come yet. Once it has, its view is there as soon as the engine has its round. */
  expectsCheckpoint(token: string): boolean {
    return this.#checkpointCallbacks.has(token);
  }

  endRound(): void {
    this.#opened.endRound();
  }

  checkRow(key: Buffer, value: Buffer): string | null {
    return rowFault(key, value);
  }

  stateHash(): string {
    return this.#opened.stateHash();
  }

  // ------------------------------------------------------------------------- queries on the applied state, synchronous

  /** Judges ownership and expiry as of the applied state. Throws `DamagedState` for a record that is not what was written (F38). */
  lookup(key: Uint8Array): LookupResult {
    const state = this.#opened;
    const slot = slotOfKey(key);
    if (!state.slots.control.serves(slot)) return state.notServing(slot);
    const row = state.rows.get(recordKey(key));
    if (row === undefined) return MISSING;
    const record = decodeCheckedRecord(key, row);
    return isDue(state, row) ? MISSING : { kind: 'found', record };
  }

  /** The replicated clock: the largest stamp applied, milliseconds since 1970. */
  get clockMs(): number {
    return this.#opened.clockMs;
  }

  /** The revision of the newest write. */
  get revision(): number {
    return this.#opened.revision;
  }

  servedSlots(): SlotRanges {
    const { control } = this.#opened.slots;
    if (Buffer.compare(this.#servedStates, control.state) !== 0) {
      this.#servedStates.set(control.state);
      this.#served = control.served();
    }
    return this.#served;
  }

  serves(slot: number): boolean {
    return this.#opened.slots.control.serves(slot);
  }

  stateOf(slot: number): SlotState {
    return this.#opened.slots.control.state[slot] as SlotState;
  }

  /** The move that the slot is in, or 0. */
  moveOf(slot: number): MoveId {
    return this.#opened.slots.control.move[slot]!;
  }

  /** Of the latest freeze in the move that the slot is in. */
  freezeRoundOf(slot: number): number {
    return this.#opened.slots.control.freezeRound[slot]!;
  }

  /** The highest move that the slot has seen here, or 0. */
  highestMoveOf(slot: number): MoveId {
    return this.#opened.slots.control.highestMove[slot]!;
  }

  /** How many slots are in this state: cheap, unlike saying which. */
  countIn(state: SlotState): number {
    return this.#opened.slots.countIn(state);
  }

  slotsInState(wanted: SlotState): SlotRanges {
    const { slots } = this.#opened;
    if (slots.countIn(wanted) === 0) return NO_SLOTS;
    return slotsWhere(slots.control.state, (state) => state === wanted);
  }

  /** Slots that have records although they are at NONE (an import was aborted): to be purged. */
  slotsWithLeftovers(): SlotRanges {
    const { leftovers } = this.#opened.slots;
    return leftovers.size === 0 ? NO_SLOTS : slotsOf(leftovers);
  }

  /** Keys and bytes of slots that have any. Ascending. */
  slotStats(ranges: SlotRanges): SlotStats[] {
    const { slots } = this.#opened;
    const stats: SlotStats[] = [];
    for (const [first, last] of ranges) {
      for (let slot = first; slot <= last; slot++) {
        if (!slots.isEmpty(slot)) stats.push({ slot, keys: slots.keys[slot]!, bytes: slots.bytes[slot]! });
      }
    }
    return stats;
  }

  slotTotals(ranges: SlotRanges): SlotTotals {
    return this.#opened.slots.rangeTotals(ranges);
  }

  /** True if nothing of the slots is left: state NONE, no records, no notes. */
  purged(ranges: SlotRanges): boolean {
    const state = this.#opened;
    const { slots } = state;
    for (const [first, last] of ranges) {
      for (let slot = first; slot <= last; slot++) {
        if (slots.control.state[slot] !== SlotState.None || !slots.isEmpty(slot) || hasTrackedChanges(state, slot))
          return false;
      }
    }
    return true;
  }

  /** Of all slots that are served. */
  servedTotals(): { readonly keys: number; readonly bytes: number } {
    const { slots } = this.#opened;
    let keys = 0;
    let bytes = 0;
    for (const [first, last] of this.servedSlots()) {
      for (let slot = first; slot <= last; slot++) {
        keys += slots.keys[slot]!;
        bytes += slots.bytes[slot]!;
      }
    }
    return { keys, bytes };
  }

  // ------------------------------- queries through the engine: the rows of all applied entries must have reached it

  /** See lists.ts. */
  listPage(request: ListRequest): Promise<ListPage> {
    return listPage(this.#opened, request);
  }

  /** See exports.ts. */
  exportRecords(
    slots: SlotRanges,
    since: number | null,
    cursor: ExportCursor | null,
    maxBytes: number,
  ): Promise<ExportPage> {
    return exportRecords(this.#opened, slots, since, cursor, maxBytes);
  }

  /** Number of the latest change that was noted while its slot was exported; counted by this process. */
  get changeSequence(): number {
    return this.#opened.dirtyKeys.sequence;
  }

  /** How many keys and idempotency records of these slots have changed since the note of this number. */
  changesAfter(slots: SlotRanges, sequence: number): number {
    return this.#opened.dirtyKeys.countAfter(slots, sequence);
  }

  /** See notes.ts. */
  nextForgetCommand(limit: number): ForgetCommand | null {
    return nextForgetCommand(this.#opened, limit);
  }

  /** See purge-pass.ts. */
  scanForPurge(move: MoveId, slots: SlotRanges): PurgeScan {
    return new PurgeScan(this.#opened, move, slots);
  }

  /** Without a look at the engine: false where `dueKeys` would find nothing. */
  mayBeDue(nowMs: number): boolean {
    return mayBeDue(this.#opened, nowMs);
  }

  /** See expiry.ts. */
  nextExpireCommand(nowMs: number, limit: number): Promise<ExpireCommand | null> {
    return nextExpireCommand(this.#opened, nowMs, limit);
  }
}
