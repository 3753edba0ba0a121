/**
 * Records the latest revision of each key or idempotency record (a subject) that changes during a move. The source
 * keeps its dirty keys in one such table and the destination its tombstones. An idempotency record uses its expiry time
 * as revision.
 *
 * Rows are mirrored in memory because apply cannot scan. Each change also gets a sequence number, from which an
 * incremental copy resumes. Sequence numbers are local to this process and reassigned after a restart.
 */

import { crc32cOf } from '../../../../crc.ts';
import type { EngineRow, StateRows } from '../../../../raft/index.ts';
import { containsSlot, type SlotRanges } from '../../../../shardctrl/index.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { addHash, hashPair, subtractHash } from '../../../api/format/digest.ts';
import { keyAfter, tableStart } from '../format/key-layout.ts';
import type { RowReader } from './slot-table.ts';

export const SubjectKind = { Key: 0, Idempotency: 1 } as const;
export type SubjectKind = (typeof SubjectKind)[keyof typeof SubjectKind];

interface Subject {
  readonly kind: SubjectKind;
  readonly key: Uint8Array;
  /** The idempotency key, or empty for a plain key. */
  readonly idempotencyKey: string;
}

/** A subject with its latest change. */
export interface TrackedChange extends Subject {
  readonly revision: number;
  readonly sequence: number;
}

interface ChangeRow extends TrackedChange {
  readonly row: Buffer;
  revision: number;
  sequence: number;
}

export const keySubject = (key: Uint8Array): Subject => ({ kind: SubjectKind.Key, key, idempotencyKey: '' });
export const idempotencySubject = (key: Uint8Array, idempotencyKey: string): Subject => ({
  kind: SubjectKind.Idempotency,
  key,
  idempotencyKey,
});

const HASH_SEED = 0x0d15ea5e;
const HEAD_BYTES = 6;
const ROWS_PER_READ = 1_000;

export class ChangeTable {
  readonly #table: number;
  readonly #slots = new Map<number, Map<string, ChangeRow>>();
  readonly #hash: Uint32Array;
  /** The sequence number at which the current move began, for slots with rows left from an earlier move. */
  readonly #moveStart = new Map<number, number>();
  #sequence = 0;

  /** The hashes of all rows are summed into `hash`. */
  constructor(table: number, hash: Uint32Array) {
    this.#table = table;
    this.#hash = hash;
  }

  /** Loads the table in pages, so that other replicas on this node are not blocked. */
  async open(engine: RowReader): Promise<void> {
    const lt = tableStart(this.#table + 1);
    for (let gte = tableStart(this.#table); ;) {
      const page = await engine.range({ gte, lt, limit: ROWS_PER_READ });
      for (const row of page) this.#load(row);
      if (page.length < ROWS_PER_READ) return;
      gte = keyAfter(page.at(-1)!.key);
    }
  }

  #load({ key, value }: EngineRow): void {
    const fault = changeRowFault(key, value);
    if (fault !== null) throw new CorruptStateError(fault);
    const keyEnd = HEAD_BYTES + key.readUInt16BE(4);
    const kind = key[3] === SubjectKind.Key ? SubjectKind.Key : SubjectKind.Idempotency;
    const subject = { kind, key: key.subarray(HEAD_BYTES, keyEnd), idempotencyKey: key.toString('latin1', keyEnd) };
    const row = { ...subject, row: key, revision: value.readDoubleLE(0), sequence: ++this.#sequence };
    this.#rowsOf(key.readUInt16BE(1)).set(key.toString('latin1'), row);
    hashPair(HASH_SEED, key, value);
    addHash(this.#hash, 0);
  }

  #rowsOf(slot: number): Map<string, ChangeRow> {
    let rows = this.#slots.get(slot);
    if (rows === undefined) {
      rows = new Map();
      this.#slots.set(slot, rows);
    }
    return rows;
  }

  #rowKey(slot: number, subject: Subject): Buffer {
    const row = Buffer.allocUnsafe(HEAD_BYTES + subject.key.length + subject.idempotencyKey.length);
    row[0] = this.#table;
    row.writeUInt16BE(slot, 1);
    row[3] = subject.kind;
    row.writeUInt16BE(subject.key.length, 4);
    row.set(subject.key, HEAD_BYTES);
    row.write(subject.idempotencyKey, HEAD_BYTES + subject.key.length, 'latin1');
    return row;
  }

  /** Records a change. The stored revision never decreases. */
  record(rows: StateRows, slot: number, subject: Subject, revision: number): void {
    const row = this.#rowKey(slot, subject);
    const text = row.toString('latin1');
    const slotRows = this.#rowsOf(slot);
    const existing = slotRows.get(text);
    const sequence = ++this.#sequence;
    if (existing !== undefined) {
      existing.sequence = sequence;
      if (existing.revision >= revision) return;
      hashPair(HASH_SEED, row, rowValue(row, existing.revision));
      subtractHash(this.#hash, 0);
      existing.revision = revision;
    } else {
      const { kind, idempotencyKey } = subject;
      slotRows.set(text, {
        kind,
        idempotencyKey,
        key: row.subarray(HEAD_BYTES, row.length - idempotencyKey.length),
        row,
        revision,
        sequence,
      });
    }
    const value = rowValue(row, revision);
    hashPair(HASH_SEED, row, value);
    addHash(this.#hash, 0);
    rows.put(row, value);
  }

  /** Returns the subject's recorded revision, or 0. */
  revisionOf(slot: number, subject: Subject): number {
    const slotRows = this.#slots.get(slot);
    if (slotRows === undefined) return 0;
    return slotRows.get(this.#rowKey(slot, subject).toString('latin1'))?.revision ?? 0;
  }

  /** Excludes existing rows from the move that is starting. After a restart they count again, which is harmless. */
  begin(slots: SlotRanges): void {
    for (const slot of this.#moveStart.keys()) if (containsSlot(slots, slot)) this.#moveStart.delete(slot);
    for (const slot of this.changedSlots(slots)) this.#moveStart.set(slot, this.#sequence);
  }

  /** Returns those of `slots` that have rows, in ascending order. */
  changedSlots(slots: SlotRanges): Uint16Array {
    return Uint16Array.from(this.#slots.keys())
      .filter((slot) => containsSlot(slots, slot))
      .sort();
  }

  clear(rows: StateRows, slot: number): void {
    const slotRows = this.#slots.get(slot);
    if (slotRows === undefined) return;
    for (const row of slotRows.values()) this.#drop(rows, row);
    this.#slots.delete(slot);
  }

  /** Deletes a row if it exists. */
  remove(rows: StateRows, slot: number, row: Buffer): void {
    const slotRows = this.#slots.get(slot);
    const text = row.toString('latin1');
    const existing = slotRows?.get(text);
    if (slotRows === undefined || existing === undefined) return;
    this.#drop(rows, existing);
    slotRows.delete(text);
    if (slotRows.size === 0) this.#slots.delete(slot);
  }

  #drop(rows: StateRows, { row, revision }: ChangeRow): void {
    hashPair(HASH_SEED, row, rowValue(row, revision));
    subtractHash(this.#hash, 0);
    rows.delete(row);
  }

  /** Returns up to `limit` row keys of the slots that pass `test`. */
  rowsWhere(test: (slot: number) => boolean, limit: number): Buffer[] {
    const found: Buffer[] = [];
    for (const [slot, slotRows] of this.#slots) {
      if (!test(slot)) continue;
      for (const { row } of slotRows.values()) {
        if (found.length >= limit) return found;
        found.push(row);
      }
    }
    return found;
  }

  /** The sequence number of the latest change. */
  get sequence(): number {
    return this.#sequence;
  }

  /** Returns the subjects that changed in the current move after `sequence`. */
  after(slots: SlotRanges, sequence: number): TrackedChange[] {
    const found: TrackedChange[] = [];
    for (const slot of this.changedSlots(slots)) {
      const from = this.#since(slot, sequence);
      for (const subject of this.#slots.get(slot)?.values() ?? []) if (subject.sequence > from) found.push(subject);
    }
    return found;
  }

  /** Counts what `after` would return. */
  countAfter(slots: SlotRanges, sequence: number): number {
    let count = 0;
    for (const slot of this.changedSlots(slots)) {
      const from = this.#since(slot, sequence);
      if (from === 0) count += this.count(slot);
      else for (const subject of this.#slots.get(slot)?.values() ?? []) if (subject.sequence > from) count++;
    }
    return count;
  }

  #since(slot: number, sequence: number): number {
    return Math.max(sequence, this.#moveStart.get(slot) ?? 0);
  }

  count(slot: number): number {
    return this.#slots.get(slot)?.size ?? 0;
  }
}

function rowValue(row: Buffer, revision: number): Buffer {
  const value = Buffer.allocUnsafe(12);
  value.writeDoubleLE(revision, 0);
  value.writeUInt32LE(checksum(row, value), 8);
  return value;
}

const checksum = (row: Buffer, value: Buffer): number => crc32cOf(value, 0, 8, crc32cOf(row, 0, row.length));

/** Describes the corruption in a row, or returns null if it is intact. */
export function changeRowFault(key: Buffer, row: Buffer): string | null {
  const valid = row.length === 12 && row.readUInt32LE(8) === checksum(key, row);
  return valid ? null : 'checksum of a dirty key or tombstone does not match';
}
