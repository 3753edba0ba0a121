/** A small table of checked rows that are all held in memory in decoded form, and count towards the state hash. */

import { type ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import type { StateRows } from '../../../../raft/index.ts';
import type { ByteWriter } from '../../../api/format/byte-writer.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { addHash, hashPair, subtractHash } from '../../../api/format/digest.ts';
import { readCheckedRow, writeCheckedRow } from '../format/checked-row.ts';
import type { Table } from '../format/key-layout.ts';
import { type RowReader, tableRows } from './slot-table.ts';

const HASH_SEED = 0x3c6ef372;

export interface RowFormat<T, Id = never> {
  readonly table: Table;
  /** Names a row in error messages, such as "a receipt". */
  readonly name: string;
  /** Saves decoding a new row. For short-lived rows, whose value equals what `read` returns and never changes. */
  readonly keepsValue?: true;
  keyOf(id: Id): Buffer;
  write(writer: ByteWriter, value: T): void;
  read(reader: ByteReader): T;
}

export class MemoryTable<T, Id> {
  readonly #format: RowFormat<T, Id>;
  readonly #hash: Uint32Array;
  readonly #entries = new Map<string, { readonly value: T; readonly row: Buffer }>();
  #bytes = 0;

  /** The hashes of all rows are summed into `hash`. */
  constructor(format: RowFormat<T, Id>, hash: Uint32Array) {
    this.#format = format;
    this.#hash = hash;
  }

  /** Rejects with `CorruptStateError`. */
  async open(engine: RowReader): Promise<void> {
    for (const { key, value } of await tableRows(engine, this.#format.table))
      this.#add(key, value, decodeRow(this.#format, key, value));
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** The order differs between replicas. */
  values(): T[] {
    return Array.from(this.#entries.values(), ({ value }) => value);
  }

  get(id: Id): T | undefined {
    return this.#entries.get(this.#format.keyOf(id).toString('latin1'))?.value;
  }

  /** Returns what the table holds. Unless the format `keepsValue`, that is a copy that shares no memory with `value`. */
  put(rows: StateRows, id: Id, value: T): T {
    this.delete(rows, id);
    const key = this.#format.keyOf(id);
    const row = writeCheckedRow(key, (writer) => this.#format.write(writer, value));
    rows.put(key, row);
    return this.#add(key, row, this.#format.keepsValue ? value : decodeRow(this.#format, key, row));
  }

  delete(rows: StateRows, id: Id): void {
    const key = this.#format.keyOf(id);
    const name = key.toString('latin1');
    const row = this.#entries.get(name)?.row;
    if (row === undefined) return;
    this.#entries.delete(name);
    this.#bytes -= row.length;
    hashPair(HASH_SEED, key, row);
    subtractHash(this.#hash, 0);
    rows.delete(key);
  }

  #add(key: Buffer, row: Buffer, value: T): T {
    this.#entries.set(key.toString('latin1'), { value, row });
    this.#bytes += row.length;
    hashPair(HASH_SEED, key, row);
    addHash(this.#hash, 0);
    return value;
  }
}

/** Throws `CorruptStateError`. */
export function decodeRow<T>(format: RowFormat<T>, key: Buffer, row: Buffer): T {
  const { name } = format;
  try {
    const reader = readCheckedRow(key, row, name);
    const value = format.read(reader);
    reader.end();
    return value;
  } catch (error) {
    if (error instanceof DecodeError) throw new CorruptStateError(`${name} ${error.message}`);
    throw error;
  }
}
