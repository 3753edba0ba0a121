/**
 * The state of unfinished transactions: the parts prepared on this shard, whose keys and ranges are locked, and the
 * records of the transactions whose home it is. Neither migrates. See txn-codec.ts for the fields.
 *
 *   prepared := id index:f64 clock_ms:f64 list(key) length:u32 part [list(range)]
 *   record   := id [anchor_slot:u16 decision]
 */
import type { StateRows } from '../../../../raft/index.ts';
import { containsSlot, type SlotRanges } from '../../../../shardctrl/index.ts';
import type { KeyRange } from '../../../api/data/keys.ts';
import { readRange, writeRange } from '../../../api/format/range-codec.ts';
import { readKey, readList, writeList } from '../format/command-fields.ts';
import { Table, txnKey } from '../format/key-layout.ts';
import { hasNameIn, isInRanges, type LockRange, lockRange, type NameRange, reachSlots } from '../format/lock-ranges.ts';
import { readDecision, readId, writeDecision, writeId } from '../format/txn-codec.ts';
import { type LockKey, lockKey, lockName } from '../format/txn-keys.ts';
import type { Decision, TxnId } from '../format/txn-types.ts';
import { MemoryTable, type RowFormat } from './memory-table.ts';
import type { RowReader } from './slot-table.ts';

export interface Prepared {
  readonly id: TxnId;
  /** The log index and the replicated clock of the entry that took the locks. */
  readonly index: number;
  readonly clockMs: number;
  /** In byte order. */
  readonly keys: readonly LockKey[];
  /** No key in these can be written or locked, but other parts can lock the same ranges. */
  readonly ranges?: readonly KeyRange[] | undefined;
  /** The encoded part or, for a shared commit, the encoded members. See `membersOf`. */
  readonly part: Buffer;
}

/** A record without a decision is pending. */
export type TxnRecord =
  | { readonly id: TxnId; readonly decision: null }
  | { readonly id: TxnId; readonly decision: Decision; readonly anchorSlot: number };

export const PREPARED_ROW: RowFormat<Prepared, TxnId> = {
  table: Table.TxnPrepared,
  keyOf: (id) => txnKey(Table.TxnPrepared, id),
  name: 'a prepared transaction',
  keepsValue: true,
  write(writer, { id, index, clockMs, keys, ranges = [], part }) {
    writeId(writer, id).f64(index).f64(clockMs);
    writeList(writer, keys, ({ key }) => writer.bytes16(key));
    writer.bytes32(part);
    if (ranges.length > 0) writeList(writer, ranges, (range) => writeRange(writer, range));
  },
  read: (reader) => ({
    id: readId(reader),
    index: reader.count('index'),
    clockMs: reader.count('clock'),
    keys: readList(reader, () => lockKey(readKey(reader))),
    part: reader.bytes32('part'),
    ...(reader.remaining > 0 && { ranges: readList(reader, () => readRange(reader)) }),
  }),
};

export const RECORD_ROW: RowFormat<TxnRecord, TxnId> = {
  table: Table.TxnRecord,
  keyOf: (id) => txnKey(Table.TxnRecord, id),
  name: 'a transaction record',
  keepsValue: true,
  write(writer, record) {
    writeId(writer, record.id);
    if (record.decision !== null) writeDecision(writer.u16(record.anchorSlot), record.decision);
  },
  read(reader) {
    const id = readId(reader);
    if (reader.remaining === 0) return { id, decision: null };
    return { id, anchorSlot: reader.u16('slot'), decision: readDecision(reader) };
  },
};

/** The table without the methods that only commands may call. */
export type TxnView = Omit<TxnTable, 'open' | 'lock' | 'unlock' | 'putRecord' | 'deleteRecord'>;

export class TxnTable {
  readonly #prepared: MemoryTable<Prepared, TxnId>;
  readonly #records: MemoryTable<TxnRecord, TxnId>;
  readonly #holders = new Map<string, Prepared>();
  readonly #rangeLocks = new Map<Prepared, readonly LockRange[]>();
  /** The reads that wait on this replica. Not part of the replicated state. */
  readonly #unlockListeners = new WeakMap<Prepared, Set<() => void>>();

  /** The hashes of all rows are summed into `hash`. */
  constructor(hash: Uint32Array = new Uint32Array(4)) {
    this.#prepared = new MemoryTable(PREPARED_ROW, hash);
    this.#records = new MemoryTable(RECORD_ROW, hash);
  }

  /** Rejects with `CorruptStateError`. */
  async open(engine: RowReader): Promise<this> {
    await Promise.all([this.#prepared.open(engine), this.#records.open(engine)]);
    for (const prepared of this.#prepared.values()) this.#index(prepared);
    return this;
  }

  /** The size of all rows. 0 if no transaction is unfinished. */
  get bytes(): number {
    return this.#prepared.bytes + this.#records.bytes;
  }

  /** The holder of each locked key, by `LockKey.name`. */
  get locks(): ReadonlyMap<string, Prepared> {
    return this.#holders;
  }

  holderOf(key: Uint8Array): Prepared | undefined {
    return this.#holders.size === 0 ? undefined : this.#holders.get(lockName(key));
  }

  isLocked(key: Uint8Array): boolean {
    return this.holderOf(key) !== undefined;
  }

  /** The locked ranges of each holder that has any. */
  get rangeLocks(): ReadonlyMap<Prepared, readonly LockRange[]> {
    return this.#rangeLocks;
  }

  /** Returns a part that has locked the key or a range around it. */
  blockerOf(name: string): Prepared | undefined {
    if (this.#rangeLocks.size === 0) return this.#holders.get(name);
    for (const [holder, ranges] of this.#rangeLocks) if (isInRanges(ranges, name)) return holder;
    return this.#holders.get(name);
  }

  blocksWrite(key: Uint8Array): boolean {
    return this.#holders.size + this.#rangeLocks.size > 0 && this.blockerOf(lockName(key)) !== undefined;
  }

  hasLockedKeysIn(ranges: readonly NameRange[]): boolean {
    return hasNameIn(ranges, this.#holders.keys());
  }

  hasKeyLocksIn(slots: SlotRanges): boolean {
    return this.allPrepared().some(({ keys }) => keys.some(({ slot }) => containsSlot(slots, slot)));
  }

  /** Locks do not migrate, so these slots must not be frozen while this is true. */
  hasLocksIn(slots: SlotRanges): boolean {
    return this.hasKeyLocksIn(slots) || [...this.#rangeLocks.values()].some((ranges) => reachSlots(ranges, slots));
  }

  prepared(id: TxnId): Prepared | undefined {
    return this.#prepared.get(id);
  }

  allPrepared(): Prepared[] {
    return this.#prepared.values();
  }

  lock(rows: StateRows, prepared: Prepared): void {
    if (prepared.keys.some(({ name }) => this.blockerOf(name) !== undefined))
      throw new Error('invariant: a key is locked twice');
    this.#index(this.#prepared.put(rows, prepared.id, prepared));
  }

  #index(prepared: Prepared): void {
    for (const { name } of prepared.keys) this.#holders.set(name, prepared);
    if (prepared.ranges?.length) this.#rangeLocks.set(prepared, prepared.ranges.map(lockRange));
  }

  /** `prepared` must be the table's own object, by which locks and listeners identify their holder. */
  unlock(rows: StateRows, prepared: Prepared): void {
    if (this.prepared(prepared.id) !== prepared) throw new Error('invariant: the part to unlock is not prepared');
    this.#prepared.delete(rows, prepared.id);
    for (const { name } of prepared.keys) this.#holders.delete(name);
    this.#rangeLocks.delete(prepared);
    for (const listener of this.#unlockListeners.get(prepared) ?? []) listener();
  }

  /** Returns a function that unsubscribes. `listener` runs during apply, so it must only schedule work. */
  onUnlock(prepared: Prepared, listener: () => void): () => void {
    const listeners = this.#unlockListeners.getOrInsert(prepared, new Set()).add(listener);
    return () => listeners.delete(listener);
  }

  record(id: TxnId): TxnRecord | undefined {
    return this.#records.get(id);
  }

  allRecords(): TxnRecord[] {
    return this.#records.values();
  }

  /** Participants may still ask for these decisions, so the shard must not retire while this is true. */
  hasDecisionsIn(slots: SlotRanges): boolean {
    return this.allRecords().some((record) => record.decision !== null && containsSlot(slots, record.anchorSlot));
  }

  putRecord(rows: StateRows, record: TxnRecord): TxnRecord {
    if (this.record(record.id)?.decision) throw new Error('invariant: a decision is replaced');
    return this.#records.put(rows, record.id, record);
  }

  deleteRecord(rows: StateRows, id: TxnId): void {
    this.#records.delete(rows, id);
  }
}
