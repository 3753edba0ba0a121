/**
 * Finds rows by their binary keys. A `Map` would need each key as a string, which V8 then copies into its table of
 * internalised strings in the old generation. In a bulk write, that costs more than encoding the rows.
 */
import { compareBytes } from '../../byte-reader.ts';
import { nameOf } from '../../sorted-rows.ts';

export interface HashedRow {
  readonly key: Uint8Array;
  /** A 31-bit hash of the key, by the same function for all rows of a map. Clients must not be able to predict it. */
  readonly hash: number;
}

export class RowMap<Row extends HashedRow> {
  readonly #byHash = new Map<number, Row>();
  /** The rows whose hash was taken by another key. */
  #byName: Map<string, Row> | null = null;

  get size(): number {
    return this.#byHash.size + (this.#byName?.size ?? 0);
  }

  get(key: Uint8Array, hash: number): Row | undefined {
    const row = this.#byHash.get(hash);
    if (row !== undefined && (row.key === key || compareBytes(row.key, key) === 0)) return row;
    return this.#byName?.get(nameOf(key));
  }

  /** The map must not have a row with this key. */
  add(row: Row): void {
    if (!this.#byHash.has(row.hash)) return void this.#byHash.set(row.hash, row);
    this.#byName ??= new Map();
    this.#byName.set(nameOf(row.key), row);
  }

  /** The row must be in the map. */
  delete(row: Row): void {
    if (!this.#byName?.delete(nameOf(row.key))) this.#byHash.delete(row.hash);
  }
}
