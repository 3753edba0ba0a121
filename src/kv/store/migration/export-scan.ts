/**
 * Reads pages of records on the source of a move: all records through the slot index, or only the dirty ones. The rows
 * of all applied entries must have reached the engine.
 */
import { type SlotRange, type SlotRanges, slotOfKey } from '../../../shardctrl/index.js';
import { CorruptStateError } from '../format/corrupt-state-error.js';
import { idempotencyFault } from '../format/idempotency-codec.js';
import {
  idempotencyId,
  idempotencyRowKey,
  idempotencyStart,
  idOfIdempotencyRow,
  keyAfter,
  keyOfSlotIndex,
  parseIdempotencyId,
  recordKey,
  slotIndexKey,
} from '../format/key-layout.js';
import { encodePageRecord, encodeRemoval, PageKind } from '../format/page-codec.js';
import { recordFault } from '../format/record-codec.js';
import type { PageRecord } from '../format/types.js';
import { SubjectKind, type TrackedChange } from '../state/change-table.js';
import { recordsPerRead } from '../state/record-table.js';
import type { StoreState } from '../state/store-state.js';

type ExportPass = 'keys' | 'idempotency';

/** The position of an export. Valid only with the same slots. */
export type ExportCursor = RecordsCursor | ChangesCursor;

/** The position of a bulk copy. `range` is an index into the slot ranges. */
interface RecordsCursor {
  readonly range: number;
  readonly pass: ExportPass;
  /** The next row key, or empty at the start of the pass. */
  readonly from: Buffer;
}

/** The position of an incremental copy in the changes that existed when it began. */
interface ChangesCursor {
  readonly changes: readonly TrackedChange[];
  readonly next: number;
}

export interface ExportPage {
  readonly records: PageRecord[];
  /** Null on the last page. */
  readonly next: ExportCursor | null;
}

interface PassPage {
  readonly records: PageRecord[];
  /** The next row key, or null at the end of the pass. */
  readonly from: Buffer | null;
}

const ROWS_PER_READ = 256;
const EMPTY = Buffer.alloc(0);
const NEXT_PASS = { keys: 'idempotency', idempotency: null } as const;

/**
 * Reads the next page, ending with the record that reaches `maxBytes`. Rejects with `CorruptStateError`.
 *
 * If `since` is null, the pages contain every record that exists throughout the copy. Otherwise they contain the
 * current record, or a removal, for each subject that changed between sequence number `since` and the first page.
 */
export async function exportRecords(
  state: StoreState,
  slots: SlotRanges,
  since: number | null,
  cursor: ExportCursor | null,
  maxBytes: number,
): Promise<ExportPage> {
  if (cursor !== null && 'changes' in cursor) return exportChanges(state, cursor, maxBytes);
  if (since !== null) return exportChanges(state, { changes: state.dirtyKeys.after(slots, since), next: 0 }, maxBytes);
  const at: RecordsCursor = cursor ?? { range: 0, pass: 'keys', from: EMPTY };
  const records: PageRecord[] = [];
  let remainingBytes = maxBytes;
  for (let next: RecordsCursor | null = at; next !== null; ) {
    const current: RecordsCursor = next;
    const page = await runPass(state, slots[current.range]!, current, remainingBytes);
    for (const record of page.records) remainingBytes -= record.length;
    records.push(...page.records);
    next = page.from === null ? passAfter(slots, current) : { ...current, from: page.from };
    if (remainingBytes <= 0) return { records, next };
  }
  return { records, next: null };
}

function passAfter(slots: SlotRanges, { range, pass }: RecordsCursor): RecordsCursor | null {
  const following = NEXT_PASS[pass];
  if (following !== null) return { range, pass: following, from: EMPTY };
  return range + 1 < slots.length ? { range: range + 1, pass: 'keys', from: EMPTY } : null;
}

function runPass(state: StoreState, [first, last]: SlotRange, at: RecordsCursor, maxBytes: number): Promise<PassPage> {
  const begun = at.from.length > 0;
  if (at.pass === 'keys') {
    const rows = rowsPerRead(state, [first, last], maxBytes);
    return exportKeys(state, begun ? at.from : slotIndexKey(first), slotIndexKey(last + 1), maxBytes, rows);
  }
  return exportIdempotency(state, begun ? at.from : idempotencyStart(first), idempotencyStart(last + 1), maxBytes);
}

/** Estimates how many rows fit in a page, because any excess must be read again for the next one. */
function rowsPerRead(state: StoreState, range: SlotRange, maxBytes: number): number {
  const { keys, bytes, idempotencyRecords } = state.slots.rangeTotals([range]);
  const fitting = Math.ceil((maxBytes * (keys + idempotencyRecords)) / Math.max(1, bytes));
  return Math.max(1, Math.min(ROWS_PER_READ, recordsPerRead(bytes), fitting));
}

/** Fills the page across slots: each page costs a commit, and clients of frozen slots wait for the last one. */
function exportChanges(state: StoreState, { changes, next }: ChangesCursor, maxBytes: number): ExportPage {
  const records: PageRecord[] = [];
  let bytes = 0;
  for (let i = next; i < changes.length; i++) {
    const record = currentRecord(state, changes[i]!);
    records.push(record);
    bytes += record.length;
    if (bytes >= maxBytes) return { records, next: i + 1 < changes.length ? { changes, next: i + 1 } : null };
  }
  return { records, next: null };
}

async function exportKeys(
  state: StoreState,
  from: Buffer,
  to: Buffer,
  maxBytes: number,
  limit: number,
): Promise<PassPage> {
  const records: PageRecord[] = [];
  let bytes = 0;
  for (let gte = from; ; ) {
    const index = await state.engine.range({ gte, lt: to, limit });
    const keys = index.map((row) => keyOfSlotIndex(row.key));
    const rows = await state.engine.getMany(keys.map(recordKey));
    for (let i = 0; i < keys.length; i++) {
      const row = rows[i];
      if (row === undefined) continue;
      const fault = recordFault(keys[i]!, row);
      if (fault !== null) throw new CorruptStateError(fault);
      const record = encodePageRecord(PageKind.Key, keys[i]!, '', row);
      records.push(record);
      bytes += record.length;
      if (bytes >= maxBytes) return { records, from: keyAfter(index[i]!.key) };
    }
    if (index.length < limit) return { records, from: null };
    gte = keyAfter(index[index.length - 1]!.key);
  }
}

async function exportIdempotency(state: StoreState, from: Buffer, to: Buffer, maxBytes: number): Promise<PassPage> {
  const records: PageRecord[] = [];
  let bytes = 0;
  for (let gte = from; ; ) {
    const rows = await state.engine.range({ gte, lt: to, limit: ROWS_PER_READ });
    for (const { key: rowKey, value } of rows) {
      const id = idOfIdempotencyRow(rowKey);
      const fault = idempotencyFault(id, value);
      if (fault !== null) throw new CorruptStateError(fault);
      const parsed = parseIdempotencyId(id);
      const record = encodePageRecord(PageKind.Idempotency, parsed.key, parsed.token, value);
      records.push(record);
      bytes += record.length;
      if (bytes >= maxBytes) return { records, from: keyAfter(rowKey) };
    }
    if (rows.length < ROWS_PER_READ) return { records, from: null };
    gte = keyAfter(rows[rows.length - 1]!.key);
  }
}

/** Encodes the subject's current record, or its removal. */
function currentRecord(state: StoreState, { kind, key, token, revision }: TrackedChange): PageRecord {
  const id = kind === SubjectKind.Key ? null : idempotencyId(slotOfKey(key), key, token);
  const row = state.rows.get(id === null ? recordKey(key) : idempotencyRowKey(id));
  if (row === undefined) return encodeRemoval(key, token, revision);
  const fault = id === null ? recordFault(key, row) : idempotencyFault(id, row);
  if (fault !== null) throw new CorruptStateError(fault);
  return encodePageRecord(id === null ? PageKind.Key : PageKind.Idempotency, key, token, row);
}
