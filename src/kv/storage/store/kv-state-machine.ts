/**
 * The replicated state machine of a shard. Applies the commands in registry.ts and serves queries on the result. It is
 * deterministic: its only inputs are stored rows and log entries, which carry the leader's timestamp.
 */

import { asBuffer } from '../../../raft/byte-reader.ts';
import type {
  EngineRow,
  Entry,
  Fork,
  StateEngine,
  StateMachine,
  ThrottledJob,
  ViewableRows,
  Work,
} from '../../../raft/index.ts';
import {
  type MoveId,
  NEWEST_LEVEL,
  NO_SLOTS,
  type ReadOnlyList,
  SLOT_COUNT,
  type SlotRanges,
  SlotState,
  type SlotStats,
  type SlotTotals,
  slotOfKey,
} from '../../../shardctrl/index.ts';
import type { KeyEstimate, RangeCompare } from '../../api/data/keys.ts';
import { isReserved, type Reserved } from '../../api/data/reserved-keys.ts';
import { BackupView } from './backup/backup-view.ts';
import { countWrites, isKeyWrite, levelOfCommand, timestampOf } from './command-codec.ts';
import { batch } from './commands/batch.ts';
import { countPage } from './commands/count.ts';
import { deleteKeys } from './commands/delete-keys.ts';
import { estimateKeys } from './commands/estimate.ts';
import {
  type DueRecord,
  dueRecords,
  type ExpireCommand,
  expire,
  mayBeDue,
  nextExpireCommand,
} from './commands/expire.ts';
import { IdempotencySweep, rebuildFilter } from './commands/idempotency-scans.ts';
import { listPage, type PinnedRecords, pinRecords, type ServedSlots, servedSlotsOf } from './commands/list.ts';
import { RecordView } from './commands/record-view.ts';
import { trim } from './commands/trim.ts';
import { EntryLoader } from './entry-loader.ts';
import { TAG_AT } from './format/command-fields.ts';
import { recordKey } from './format/key-layout.ts';
import type { LockKey } from './format/txn-keys.ts';
import type { Invalid, RangeVote, TxnPart } from './format/txn-types.ts';
import type { CountRequest, ListPage, ListRequest, LookupResult, Malformed } from './format/types.ts';
import { ChangeExport } from './migration/change-export.ts';
import { type ForgetCommand, hasTrackedChanges, nextForgetCommand } from './migration/forget-command.ts';
import { estimateRecords } from './migration/page-command.ts';
import { RecordExport } from './migration/record-export.ts';
import { RowSweeper } from './migration/row-sweeper.ts';
import { type SlotCopy, slotCopies } from './recovery/slot-copies.ts';
import type { KvCommand, KvResult } from './registry.ts';
import { rowFault } from './row-faults.ts';
import { folderSizes, type HasTime, type ShardSizes, type SizesRequest } from './sizes/folder-sizes.ts';
import { SubjectKind, type TrackedChange } from './state/change-table.ts';
import { consumerKeys } from './state/consumer-index.ts';
import type { History } from './state/history.ts';
import type { QuotaCounts } from './state/quota-counts.ts';
import type { RecentChanges } from './state/recent-changes.ts';
import { queryRecord, SLOT_INDEX_ROWS } from './state/record-table.ts';
import { loadRow, queryRows } from './state/row-queries.ts';
import { slotsWhere } from './state/slot-sets.ts';
import { checkStoredLevel, type StoreOptions, StoreState } from './state/store-state.ts';
import type { TxnView } from './state/txn-table.ts';
import { replicatedRowFilter, type UnownedRows } from './state/unowned-rows.ts';
import { txnCommit } from './txn/commit-command.ts';
import { txnBegin, txnDecide, txnForget } from './txn/home-commands.ts';
import { txnLock } from './txn/lock-command.ts';
import { txnFinish, txnPrepare } from './txn/participant-commands.ts';
import { readRangeVote } from './txn/range-votes.ts';
import { type ReadPart, readKeys, readPart, recordedResult, withRecords } from './txn/read-part.ts';
import { seemsRefuted } from './txn/refute.ts';
import { txn } from './txn/txn-command.ts';
import { Checkpoint } from './verify/checkpoint.ts';
import { copyMemoryState } from './verify/memory-state.ts';

type CheckpointCallback = (checkpoint: Checkpoint | null) => void;

const MISSING: LookupResult = { kind: 'missing' };
const TXN_TAGS = [txn, txnBegin, txnPrepare, txnDecide, txnFinish, txnLock, txnCommit].map(({ tag }) => tag);
/** These do not change the owner of a slot, for which followers may wait. For locks, see `awaitUnlock`. */
const ROUTINE_TAGS = [...TXN_TAGS, ...[batch, deleteKeys, txnForget, expire, trim].map(({ tag }) => tag)];
const TXN_BYTES_PER_WEIGHT = 128;

export class KvStateMachine implements StateMachine {
  readonly constantRows = SLOT_INDEX_ROWS;
  #state: StoreState | null = null;
  #rows!: ViewableRows;
  readonly #sweep = new IdempotencySweep();
  #sweeper!: RowSweeper;
  #entries!: EntryLoader;
  /** Caches `servedSlots()`. Slot states change rarely, and comparing them is cheaper than rebuilding the ranges. */
  #served = servedSlotsOf(NO_SLOTS);
  readonly #servedStates = new Uint8Array(SLOT_COUNT);
  /** By checkpoint id. Local to this process. */
  readonly #checkpointCallbacks = new Map<string, CheckpointCallback>();
  readonly #options: StoreOptions;
  readonly #supportedLevel: number;

  /** @param supportedLevel a state or an entry of a higher feature level is unsupported */
  constructor(options: StoreOptions = {}, supportedLevel = NEWEST_LEVEL) {
    this.#options = options;
    this.#supportedLevel = supportedLevel;
  }

  /** Loads the state. Rejects with `CorruptStateError` or `UnsupportedFormatError`. */
  async open(engine: StateEngine, rows: ViewableRows): Promise<void> {
    checkStoredLevel(engine, this.#supportedLevel);
    this.#state = await StoreState.open(engine, rows, this.#options);
    this.#rows = rows;
    this.#sweeper = new RowSweeper(this.#state, rows);
    this.#entries = new EntryLoader(this.#state, rows, this.#sweeper, this.#supportedLevel);
    this.#state.onMark = (checkpointId, index) => this.#takeCheckpoint(rows, checkpointId, index);
  }

  get #opened(): StoreState {
    if (this.#state === null) throw new Error('invariant: the state machine is not open');
    return this.#state;
  }

  screen(data: Uint8Array, decoded?: KvCommand): Malformed | null {
    return this.#entries.screen(data, decoded);
  }

  mayApplyLate(data: Uint8Array): boolean {
    return isKeyWrite(data) || ROUTINE_TAGS.includes(data[TAG_AT]!);
  }

  weigh(data: Uint8Array): number {
    const command = asBuffer(data);
    // Each step of a wide transaction is as much work as a whole round, and its entry lists its keys.
    if (TXN_TAGS.includes(command[TAG_AT]!)) return Math.ceil(command.length / TXN_BYTES_PER_WEIGHT);
    return estimateRecords(command) ?? countWrites(command);
  }

  prefetch(entry: Entry): void {
    this.#entries.prefetch(entry);
  }

  prepare(entry: Entry): Promise<void> | null {
    return this.#entries.prepare(entry);
  }

  /** Applies a committed entry. Throws `UnsupportedFormatError` or `CorruptStateError`. */
  apply(entry: Entry, isAwaited = true): KvResult {
    this.#opened.isAwaited = isAwaited;
    try {
      return this.#apply(entry);
    } finally {
      this.#entries.release();
    }
  }

  #apply(entry: Entry): KvResult {
    const { definition, command } = this.#entries.take(entry);
    const state = this.#opened;
    const level = levelOfCommand(command);
    if (level > state.level) {
      return { kind: 'malformed', detail: `command ${definition.kind} needs feature level ${level}` };
    }
    state.history.beginEntry(entry.index, state.clockMs);
    state.recent.beginEntry(entry.index);
    if (!definition.ignoresTimestamp) state.clockMs = Math.max(state.clockMs, timestampOf(asBuffer(entry.data)));
    return definition.apply(state, command, entry.index, entry.term);
  }

  /** Only the first `mark` with a given id counts, so all replicas that expect it use the same index. */
  #takeCheckpoint(rows: ViewableRows, checkpointId: string, index: number): void {
    const callback = this.#checkpointCallbacks.get(checkpointId);
    if (callback === undefined) return;
    this.#checkpointCallbacks.delete(checkpointId);
    const memory = copyMemoryState(this.#opened, index);
    rows.view((snapshot) => callback(snapshot === null ? null : new Checkpoint(snapshot, memory)));
  }

  /**
   * Requests a checkpoint at the next `mark` command with this id, and returns a function that cancels the request.
   * `callback` must close the checkpoint. It receives null if the state is closed first.
   */
  expectCheckpoint(checkpointId: string, callback: CheckpointCallback): () => void {
    this.#checkpointCallbacks.set(checkpointId, callback);
    return () => this.#checkpointCallbacks.delete(checkpointId);
  }

  /** True until the `mark` command with this id is applied. */
  expectsCheckpoint(checkpointId: string): boolean {
    return this.#checkpointCallbacks.has(checkpointId);
  }

  endRound(): void {
    this.#opened.history.endRound(this.clockMs);
  }

  endBatch(): void {
    this.#opened.endBatch();
  }

  checkRow(key: Buffer, value: Buffer): string | null {
    return rowFault(key, value);
  }

  takeFork(): Fork | null {
    const state = this.#opened;
    const { fork } = state;
    state.fork = null;
    return fork;
  }

  snapshotFilter(): (row: EngineRow) => boolean {
    return replicatedRowFilter();
  }

  sizeBytes(): number {
    return this.#opened.slots.totalBytes;
  }

  /** Each key has a record and a row in the slot index. */
  rowCount(): number {
    const { keys, idempotencyRecords } = this.#opened.slots;
    return keys.reduce((sum, count) => sum + 2 * count, idempotencyRecords);
  }

  stateHash(): string {
    return this.#opened.stateHash();
  }

  // Synchronous queries on the applied state.

  /** Reads a key, checking ownership and expiry against the applied state. Throws `CorruptStateError`. */
  lookup(key: Uint8Array, knownRevision = 0): LookupResult {
    const state = this.#opened;
    const slot = slotOfKey(key);
    if (!state.slots.control.serves(slot)) return state.notServing(slot);
    const record = queryRecord(state, key, knownRevision);
    if (record === undefined) return MISSING;
    const isDue = record.expiresMs !== 0 && record.expiresMs <= state.clockMs;
    // A locked key does not expire, because its transaction has seen it and may still renew it.
    return isDue && !state.txns.isLocked(key) && !isReserved(key) ? MISSING : { kind: 'found', record };
  }

  /** Loads the record for `lookup`. See `loadRow`. */
  load(key: Uint8Array, loaded: (error?: Error) => void, isWanted?: () => boolean): boolean {
    return loadRow(this.#opened.rows, recordKey(key), loaded, isWanted);
  }

  /** See `queryRows`. */
  query<T>(query: () => T): Promise<T> {
    return queryRows(this.#opened.rows, query);
  }

  /** Runs `query` once the records of the part are in memory. */
  withRecords<T>(part: TxnPart, query: () => T | Promise<T>, knownRevisions?: readonly number[]): Promise<T> {
    return withRecords(this.#opened, part, query, knownRevisions);
  }

  /** Call from `withRecords`. Throws `CorruptStateError`. */
  readPart(part: TxnPart, keys: readonly LockKey[], knownRevisions?: readonly number[]): ReadPart | Invalid {
    return knownRevisions ? readKeys(this.#opened, keys, knownRevisions) : readPart(this.#opened, part, keys);
  }

  /** See `readRangeVote` in txn/range-votes.ts. */
  readRanges(ranges: readonly RangeCompare[], isWanted: () => boolean): Promise<RangeVote | Invalid | null> {
    return readRangeVote(this.#opened, this.#rows, this.#servedNow(), ranges, isWanted);
  }

  /** See `seemsRefuted` in txn/refute.ts. Throws `CorruptStateError`. */
  seemsRefuted(part: TxnPart): boolean {
    return seemsRefuted(this.#opened, part);
  }

  /** See `recordedResult` in txn/read-part.ts. */
  recordedResult(part: TxnPart, anchor: LockKey, nowMs: number): Promise<KvResult | null> {
    return recordedResult(this.#opened, part, anchor, nowMs);
  }

  get recent(): Pick<RecentChanges, 'start' | 'stop' | 'find'> {
    return this.#opened.recent;
  }

  /** The replicated clock: the highest timestamp applied, in Unix time. */
  get clockMs(): number {
    return this.#opened.clockMs;
  }

  /** The feature level that the shard has logged. */
  get level(): number {
    return this.#opened.level;
  }

  /** The highest revision of a change to any key. */
  get revision(): number {
    return this.#opened.revision;
  }

  /** The handoff vector, by shard (see state/handoffs.ts). The same object until the next install. */
  get handoffs(): ReadonlyMap<number, number> {
    return this.#opened.handoffs.vector;
  }

  /** The prefixes that only their mirrors may write. */
  get readOnly(): ReadOnlyList {
    return this.#opened.readOnly.list;
  }

  /** The locks and records of unfinished transactions. */
  get txns(): TxnView {
    return this.#opened.txns;
  }

  get history(): Omit<
    History,
    'open' | 'beginEntry' | 'append' | 'endRound' | 'writeRow' | 'trim' | 'expire' | 'startAfter'
  > {
    return this.#opened.history;
  }

  servedSlots(): SlotRanges {
    return this.#servedNow().ranges;
  }

  #servedNow(): ServedSlots {
    const { control } = this.#opened.slots;
    if (Buffer.compare(this.#servedStates, control.state) !== 0) {
      this.#servedStates.set(control.state);
      this.#served = servedSlotsOf(control.served());
    }
    return this.#served;
  }

  serves(slot: number): boolean {
    return this.#opened.slots.control.serves(slot);
  }

  stateOf(slot: number): SlotState {
    return this.#opened.slots.control.state[slot] as SlotState;
  }

  /** Returns the slot's current move, or 0. */
  moveOf(slot: number): MoveId {
    return this.#opened.slots.control.move[slot]!;
  }

  /** Returns the round of the latest freeze in the slot's current move. */
  freezeRoundOf(slot: number): number {
    return this.#opened.slots.control.freezeRound[slot]!;
  }

  /** Returns the highest move id seen for the slot, or 0. */
  highestMoveOf(slot: number): MoveId {
    return this.#opened.slots.control.highestMove[slot]!;
  }

  /** Counts the slots in a state, in constant time. */
  countIn(state: SlotState): number {
    return this.#opened.slots.countIn(state);
  }

  slotsInState(wanted: SlotState): SlotRanges {
    const { slots } = this.#opened;
    if (slots.countIn(wanted) === 0) return NO_SLOTS;
    return slotsWhere(slots.control.state, (state) => state === wanted);
  }

  /** Returns the key and byte counts of the non-empty slots, in ascending order. */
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

  slotCopies(): SlotCopy[] {
    return slotCopies(this.#opened);
  }

  slotTotals(ranges: SlotRanges): SlotTotals {
    return this.#opened.slots.rangeTotals(ranges);
  }

  /**
   * True if the slots are unowned and have no dirty keys, tombstones or transaction decisions. A move waits for this,
   * so a shard never retires with a decision that a participant still needs.
   */
  purged(ranges: SlotRanges): boolean {
    const state = this.#opened;
    const { slots } = state;
    for (const [first, last] of ranges) {
      for (let slot = first; slot <= last; slot++) {
        if (slots.control.state[slot] !== SlotState.None || hasTrackedChanges(state, slot)) return false;
      }
    }
    return !state.txns.hasDecisionsIn(ranges);
  }

  servedTotals(): { readonly keys: number; readonly bytes: number } {
    const { keys, bytes } = this.slotTotals(this.servedSlots());
    return { keys, bytes };
  }

  listPage(request: ListRequest): Promise<ListPage> {
    return listPage(this.#opened, this.#rows, this.#servedNow(), request);
  }

  countPage(request: CountRequest): Promise<ListPage> {
    return countPage(this.#opened, this.#rows, this.#servedNow(), request);
  }

  estimateKeys(prefixes: readonly Buffer[], nowMs: number): Promise<KeyEstimate[]> {
    return estimateKeys(this.#opened, this.#rows, this.#servedNow(), prefixes, nowMs);
  }

  folderSizes(request: SizesRequest, hasTime: HasTime): Promise<ShardSizes | null> {
    return folderSizes(this.#opened, this.#rows, () => this.#servedNow(), request, hasTime);
  }

  get quotaCounts(): Pick<QuotaCounts, 'isCurrent' | 'track' | 'counts'> {
    return this.#opened.quotaCounts;
  }

  /** See `QuotaCounts.scan`. */
  scanForQuotas(step: Work): Promise<Work | null> {
    return this.#opened.quotaCounts.scan(this.#rows, step);
  }

  /** See `consumerKeys` in state/consumer-index.ts. */
  consumerKeys(maxRows: number): Promise<Buffer[]> {
    return consumerKeys(this.#opened, this.#rows, maxRows);
  }

  /** The memory of the idempotency filter. 0 before the state is open. */
  get filterBytes(): number {
    return this.#state?.idempotencyFilter.bytes ?? 0;
  }

  /** True after a start or a snapshot, and after slots have left. Does not read the engine. */
  get needsFilterRebuild(): boolean {
    const { idempotencyFilter, slots } = this.#opened;
    return idempotencyFilter.needsRebuild(slots.idempotencyRecords);
  }

  rebuildFilter(job: ThrottledJob): Promise<void> {
    return rebuildFilter(this.#opened, this.#rows, job);
  }

  openRecordView(appliedIndex: number): RecordView {
    return new RecordView(this.#opened, this.#rows, this.#servedNow(), appliedIndex);
  }

  openBackupView(appliedIndex: number): BackupView {
    return new BackupView(this.#opened, this.#rows, appliedIndex);
  }

  // Background queries. Those that scan the engine see only rows written to it, so callers first wait for the applied
  // index to settle.

  pinRecords(): Promise<PinnedRecords> {
    return pinRecords(this.#opened);
  }

  exportRecords(slots: SlotRanges, from: Buffer | null): RecordExport {
    return new RecordExport(this.#opened, slots, from);
  }

  exportChanges(slots: SlotRanges, since: number): ChangeExport {
    return new ChangeExport(this.#opened, slots, since);
  }

  /** The sequence number of the latest change to an exporting slot. Local to this process. */
  get changeSequence(): number {
    return this.#opened.dirtyKeys.sequence;
  }

  /** Counts the keys and idempotency records in `slots` that changed after `sequence`. */
  changesAfter(slots: SlotRanges, sequence: number): number {
    return this.#opened.dirtyKeys.countAfter(slots, sequence);
  }

  /** Estimates the size of those changes from the average record of the slots. */
  changedBytesAfter(slots: SlotRanges, sequence: number): number {
    const { keys, bytes } = this.slotTotals(slots);
    const sizeOf = ({ kind, key, idempotencyKey }: TrackedChange): number =>
      kind === SubjectKind.Key ? bytes / Math.max(1, keys) : key.length + idempotencyKey.length;
    return Math.round(this.#opened.dirtyKeys.after(slots, sequence).reduce((sum, change) => sum + sizeOf(change), 0));
  }

  nextForgetCommand(limit: number): ForgetCommand | null {
    return nextForgetCommand(this.#opened, limit);
  }

  /** The rows that this replica still has to delete. Not replicated. */
  get unowned(): Pick<UnownedRows, 'marked' | 'bytes' | 'phase'> {
    return this.#opened.unowned;
  }

  get sweeper(): RowSweeper {
    return this.#sweeper;
  }

  /** False if it is not worth calling `nextExpireCommand` yet. Does not read the engine. */
  mayBeDue(nowMs: number): boolean {
    return mayBeDue(this.#opened, this.#sweep, nowMs);
  }

  nextExpireCommand(nowMs: number, limit: number): Promise<ExpireCommand | null> {
    return nextExpireCommand(this.#opened, this.#sweep, nowMs, limit);
  }

  /** False if `dueRecords` would find nothing. Does not read the engine. */
  mayHaveDue(kind: Reserved, nowMs: number): boolean {
    return this.#opened.due[kind]!.mayBeDue(nowMs);
  }

  dueRecords(kind: Reserved, nowMs: number, limit: number, after?: DueRecord): Promise<DueRecord[]> {
    return dueRecords(this.#opened, kind, nowMs, limit, after);
  }
}
