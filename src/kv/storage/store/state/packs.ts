/**
 * Stores the idempotency records of a batch in one row, if its writes have the same idempotency key. A row per record
 * would land at a random position, and need its own lookup and deletion when it expires. Needs feature level 6.
 *
 * Only the storage differs. The slot totals count each record, and moves and backups copy them one by one.
 *
 *   pack   := era:u32 expires_ms:f64 record*    -- framed by checked-row.ts; for `era`, see departures.ts
 *   record := length:u16 key length:u16 row     -- see idempotency-codec.ts
 */
import { compareBytes } from '../../../../raft/byte-reader.ts';
import type { EngineRow, StateRows } from '../../../../raft/index.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { idempotencySlot } from '../../../api/format/idempotency-codec.ts';
import { readCheckedRow, writeCheckedRow } from '../format/checked-row.ts';
import {
  INDEX_VALUE,
  idempotencyKeyOfPack,
  idempotencyRowKeyOf,
  packExpiryKey,
  packKey,
} from '../format/key-layout.ts';
import type { Departures, Eras } from './departures.ts';
import { DueHint } from './due-hint.ts';

/** A retry reads the whole pack for each of its writes. Further records get their own rows. */
const MAX_PACK_BYTES = 64 * 1024;
/** The usual size of a record with its key. */
const RECORD_BYTES = 80;

interface Pack {
  readonly era: number;
  readonly expiresMs: number;
  readonly records: Buffer;
}

/** Throws `CorruptStateError`. */
export function decodePack({ key, value }: EngineRow): Pack {
  const reader = readCheckedRow(key, value, 'a pack of idempotency records');
  const [era, expiresMs] = [reader.u32('era'), reader.count('expiry')];
  return { era, expiresMs, records: reader.raw(reader.remaining, 'records') };
}

/** Calls `visit` with the bounds of each record and the start of its row, until it returns a result. */
function scan<T>(records: Buffer, visit: (start: number, rowAt: number, end: number) => T | undefined): T | undefined {
  for (let start = 0; start < records.length;) {
    const rowAt = start + 4 + records.readUInt16LE(start);
    const end = rowAt + records.readUInt16LE(rowAt - 2);
    const result = visit(start, rowAt, end);
    if (result !== undefined) return result;
    start = end;
  }
  return undefined;
}

const locate = (records: Buffer, key: Uint8Array) =>
  scan(records, (start, rowAt, end) =>
    rowAt - start - 4 === key.length && compareBytes(records, key, start + 2, rowAt - 2) === 0
      ? { start, rowAt, end }
      : undefined,
  );

/**
 * Returns the live records of a pack as the rows that they would otherwise have. Throws `CorruptStateError`.
 * @param isWanted selects the records by slot
 */
export function unpack(pack: EngineRow, eras: Eras, isWanted?: (slot: number) => boolean): EngineRow[] {
  const { era, records } = decodePack(pack);
  const idempotencyKey = idempotencyKeyOfPack(pack.key);
  const rows: EngineRow[] = [];
  scan(records, (start, rowAt, end) => {
    const slot = idempotencySlot(records, rowAt);
    if (eras.bySlot[slot]! > era || isWanted?.(slot) === false) return;
    const key = idempotencyRowKeyOf(records.subarray(start + 2, rowAt - 2), idempotencyKey, slot);
    rows.push({ key, value: records.subarray(rowAt, end) });
  });
  return rows;
}

/** Methods that read a pack throw `CorruptStateError`. */
export class Packs {
  /** Not replicated. */
  readonly due: DueHint = new DueHint();
  readonly #rows: StateRows;
  readonly #departures: Departures;
  /** The pack that the current command fills. */
  #open: { readonly idempotencyKey: string; readonly records: ByteWriter } | null = null;

  constructor(rows: StateRows, departures: Departures) {
    this.#rows = rows;
    this.#departures = departures;
  }

  /**
   * Calls `write`, and packs the records with this idempotency key that it adds. If the key has a pack already, as when
   * a batch is retried in parts, they get their own rows.
   */
  fill<T>(idempotencyKey: string, expiresMs: number, expectedRecords: number, write: () => T): T {
    if (this.#read(idempotencyKey) !== undefined) return write();
    const records = new ByteWriter(expectedRecords * RECORD_BYTES);
    this.#open = { idempotencyKey, records };
    const result = write();
    this.#open = null;
    if (records.length === 0) return result;
    this.#store(idempotencyKey, { era: this.#departures.eras.current, expiresMs, records: records.done() });
    this.#rows.put(packExpiryKey(expiresMs, idempotencyKey), INDEX_VALUE);
    this.due.rowAdded(expiresMs);
    return result;
  }

  /** Returns false if the record needs its own row. */
  tryAdd(key: Buffer, idempotencyKey: string, row: Buffer): boolean {
    const open = this.#open;
    if (open?.idempotencyKey !== idempotencyKey || open.records.length + row.length > MAX_PACK_BYTES) return false;
    open.records.bytes16(key).bytes16(row);
    return true;
  }

  /** Returns the row of a live record. */
  find(slot: number, key: Buffer, idempotencyKey: string): Buffer | undefined {
    const isOpen = this.#open?.idempotencyKey === idempotencyKey;
    const pack = isOpen ? undefined : this.#read(idempotencyKey);
    if (pack !== undefined && this.#departures.eras.bySlot[slot]! > pack.era) return undefined;
    const records = isOpen ? this.#open!.records.done() : pack?.records;
    const found = records && locate(records, key);
    return found && records!.subarray(found.rowAt, found.end);
  }

  /** Removes a record that `find` has returned. */
  remove(key: Buffer, idempotencyKey: string): void {
    const pack = this.#read(idempotencyKey);
    const found = pack && locate(pack.records, key);
    if (pack === undefined || found === undefined) throw new Error('invariant: a record is in no pack');
    const records = Buffer.concat([pack.records.subarray(0, found.start), pack.records.subarray(found.end)]);
    this.#store(idempotencyKey, { ...pack, records });
  }

  /** Deletes the pack if it has expired by `clockMs`, and returns its live records. The caller must account for them. */
  takeExpired(idempotencyKey: string, clockMs: number): EngineRow[] {
    const key = packKey(idempotencyKey);
    const value = this.#rows.peek(key);
    const expiresMs = value && decodePack({ key, value }).expiresMs;
    if (expiresMs === undefined || expiresMs > clockMs) return [];
    this.#rows.delete(key);
    this.#rows.delete(packExpiryKey(expiresMs, idempotencyKey));
    return unpack({ key, value: value! }, this.#departures.eras);
  }

  #read(idempotencyKey: string): Pack | undefined {
    const key = packKey(idempotencyKey);
    const value = this.#rows.peek(key);
    return value && decodePack({ key, value });
  }

  #store(idempotencyKey: string, { era, expiresMs, records }: Pack): void {
    const key = packKey(idempotencyKey);
    const row = writeCheckedRow(key, (writer) => writer.u32(era).f64(expiresMs).raw(records));
    this.#rows.put(key, row);
  }
}
