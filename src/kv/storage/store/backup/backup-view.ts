/**
 * Reads a shard's part of a backup from an engine snapshot: first the results of unfinished writes, then the other
 * records and the idempotency records, in storage order. Rows are checked and copied, but not decoded.
 *
 *   cursor := (empty) | 0x00 write_number:u32be | the next row key
 */
import { appliedIndexOf, type EngineRow, type EngineSnapshot, type Work } from '../../../../raft/index.js';
import { containsSlot, NO_SLOTS, type SlotRanges, type SlotTotals } from '../../../../shardctrl/index.js';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.js';
import { idempotencyFault, parseIdempotencyId } from '../../../api/format/idempotency-codec.js';
import { encodePageRecord, PageKind, type PageRecord } from '../../../api/format/page-codec.js';
import { hashRecord, recordFault, slotOf } from '../../../api/format/record-codec.js';
import { idOfIdempotencyRow, keyAfter, keyOfRecord, recordKey, Table, tableStart } from '../format/key-layout.js';
import { lockName } from '../format/txn-keys.js';
import type { Commit } from '../txn/participant-commands.js';
import { readStoredState } from '../verify/stored-state.js';
import { rowChange, type UnfinishedWrite, unfinishedWrites } from './unfinished-writes.js';

const WRITE_CURSOR_BYTES = 5;

export interface BackupPage {
  readonly records: readonly PageRecord[];
  /** The number of records that are keys. */
  readonly keys: number;
  /** Includes rows that were skipped, so a page can be empty. */
  readonly rowsRead: number;
  /** Null after the last page. */
  readonly next: Buffer | null;
}

interface Selection extends SlotTotals {
  /** No selected record has a higher revision. */
  readonly revision: number;
  readonly clockMs: number;
}

/** All reads reject with `CorruptStateError`. */
export class BackupView {
  readonly index: number;
  readonly #snapshot: EngineSnapshot;
  #slots = NO_SLOTS;
  #writes: readonly UnfinishedWrite[] = [];
  #writtenKeys: ReadonlySet<string> = new Set();

  private constructor(snapshot: EngineSnapshot, index: number) {
    this.#snapshot = snapshot;
    this.index = index;
  }

  /** Takes ownership of the snapshot. */
  static async open(snapshot: EngineSnapshot): Promise<BackupView> {
    try {
      return new BackupView(snapshot, await appliedIndexOf(snapshot));
    } catch (error) {
      await snapshot.close();
      throw error;
    }
  }

  /**
   * Sets the slots to read and the transactions to finish. Returns the totals of all pages. They derive from the stored
   * totals instead of a scan, so that they reveal rows that the engine has lost.
   */
  async select(slots: SlotRanges, commits: readonly Commit[]): Promise<Selection> {
    const { slots: totals, txns, meta } = await readStoredState(this.#snapshot);
    this.#slots = slots;
    this.#writes = unfinishedWrites(txns, commits);
    this.#writtenKeys = new Set(this.#writes.map(({ key }) => lockName(key)));
    let { revision } = meta;
    for (const write of this.#writes) {
      const { key } = write;
      const { before, after } = await rowChange(write, this.#rowOf);
      if (before !== undefined) {
        hashRecord(key, before);
        totals.subtract(slotOf(before), key.length + before.length, true);
      }
      if (after !== undefined) {
        hashRecord(key, after);
        totals.add(slotOf(after), key.length + after.length, true);
      }
      revision = Math.max(revision, write.revision);
    }
    return { ...totals.rangeTotals(slots), revision, clockMs: meta.clockMs };
  }

  /** Reads the page at `cursor`, which is empty at first. A page can be read again. */
  async page(cursor: Buffer, limit: Work): Promise<BackupPage> {
    if (cursor[0] === Table.Record) {
      const { records, rowsRead, next } = await this.#scan(cursor, limit, (row) => this.#keyRecord(row));
      return { records, rowsRead, keys: records.length, next: next ?? tableStart(Table.Idempotency) };
    }
    if (cursor[0] === Table.Idempotency) {
      return { ...(await this.#scan(cursor, limit, (row) => this.#idempotencyRecord(row))), keys: 0 };
    }
    return this.#writesPage(cursor.length === WRITE_CURSOR_BYTES ? cursor.readUInt32BE(1) : 0, limit);
  }

  async #writesPage(first: number, limit: Work): Promise<BackupPage> {
    if (first >= this.#writes.length) return this.page(tableStart(Table.Record), limit);
    const records: PageRecord[] = [];
    const end = Math.min(this.#writes.length, first + limit.rows);
    let at = first;
    for (let bytes = 0; at < end && bytes < limit.bytes; at++) {
      const write = this.#writes[at]!;
      const { after: row } = await rowChange(write, this.#rowOf);
      if (row === undefined) continue;
      records.push(encodePageRecord(PageKind.Key, write.key, '', row));
      bytes += write.key.length + row.length;
    }
    const next = Buffer.alloc(WRITE_CURSOR_BYTES);
    next.writeUInt32BE(at, 1);
    return { records, rowsRead: at - first, keys: records.length, next };
  }

  readonly #rowOf = async (key: Buffer): Promise<Buffer | undefined> => {
    const gte = recordKey(key);
    const [row] = await this.#snapshot.range({ gte, lt: keyAfter(gte), limit: 1 });
    return row?.value;
  };

  /** Reads within the table of `gte`. `next` is null at its end. */
  async #scan(
    gte: Buffer,
    limit: Work,
    encode: (row: EngineRow) => PageRecord | null,
  ): Promise<Omit<BackupPage, 'keys'>> {
    const rows = await this.#snapshot.range({
      gte,
      lt: tableStart(gte[0]! + 1),
      limit: limit.rows,
      maxBytes: limit.bytes,
    });
    const records = rows.map(encode).filter((record) => record !== null);
    return { records, rowsRead: rows.length, next: rows.length === 0 ? null : keyAfter(rows.at(-1)!.key) };
  }

  #keyRecord(row: EngineRow): PageRecord | null {
    const key = keyOfRecord(row.key);
    const fault = recordFault(key, row.value);
    if (fault !== null) throw new CorruptStateError(fault);
    if (!containsSlot(this.#slots, slotOf(row.value))) return null;
    if (this.#writtenKeys.size > 0 && this.#writtenKeys.has(lockName(key))) return null;
    return encodePageRecord(PageKind.Key, key, '', row.value);
  }

  #idempotencyRecord(row: EngineRow): PageRecord | null {
    const id = idOfIdempotencyRow(row.key);
    const fault = idempotencyFault(id, row.value);
    if (fault !== null) throw new CorruptStateError(fault);
    const { slot, key, idempotencyKey } = parseIdempotencyId(id);
    return containsSlot(this.#slots, slot)
      ? encodePageRecord(PageKind.Idempotency, key, idempotencyKey, row.value)
      : null;
  }

  close(): Promise<void> {
    return this.#snapshot.close();
  }
}
