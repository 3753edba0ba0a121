/**
 * Finds rows by their binary keys. A `Map` would need each key as a string, which V8 then copies into its table of
 * internalised strings in the old generation. In a bulk write, that costs more than encoding the rows.
 */
import { compareBytes } from '../../byte-reader.js';
import { nameOf } from '../../sorted-rows.js';

export interface HashedRow {
  readonly key: Uint8Array;
  /** Any 32-bit hash of the key, by the same function for all rows of a map. */
  readonly hash: number;
}

/**
 * V8 hashes numbers without a secret, so a client could choose keys that all share one bucket. Multiplying by an odd
 * number keeps different hashes different, so the choice never affects a result.
 */
const SECRET = (Math.random() * 2 ** 32) | 1;

export class RowMap<Row extends HashedRow> {
  readonly #byHash = new Map<number, Row>();
  /** The rows whose hash was taken by another key. */
  #byName: Map<string, Row> | null = null;

  get size(): number {
    return this.#byHash.size + (this.#byName?.size ?? 0);
  }

  get(key: Uint8Array, hash: number): Row | undefined {
    const row = this.#byHash.get(Math.imul(hash, SECRET));
    if (row !== undefined && (row.key === key || compareBytes(row.key, key) === 0)) return row;
    return this.#byName?.get(nameOf(key));
  }

  /** The map must not have a row with this key. */
  add(row: Row): void {
    const hash = Math.imul(row.hash, SECRET);
    if (!this.#byHash.has(hash)) return void this.#byHash.set(hash, row);
    this.#byName ??= new Map();
    this.#byName.set(nameOf(row.key), row);
  }

  /** The row must be in the map. */
  delete(row: Row): void {
    if (!this.#byName?.delete(nameOf(row.key))) this.#byHash.delete(Math.imul(row.hash, SECRET));
  }
}
