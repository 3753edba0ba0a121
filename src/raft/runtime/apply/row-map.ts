/**
 * Finds rows by their binary keys, in a hash table that links the rows themselves. A `Map` would need each key as a
 * string, or else a second map for equal hashes, and would allocate more than the rows do.
 */
import { compareBytes } from '../../byte-reader.ts';

export interface HashedRow<Row> {
  readonly key: Uint8Array;
  /** A 31-bit hash of the key, by the same function for all rows of a map. Clients must not be able to predict it. */
  readonly hash: number;
  /** The next row in the bucket. Only the map uses it, so a row can be in one map only. */
  next: Row | undefined;
}

const MIN_BUCKETS = 16;
const GROWTH = 4;

export class RowMap<Row extends HashedRow<Row>> {
  /** Its length is a power of two. */
  #buckets = new Array<Row | undefined>(MIN_BUCKETS).fill(undefined);
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(key: Uint8Array, hash: number): Row | undefined {
    let row = this.#buckets[hash & (this.#buckets.length - 1)];
    while (row !== undefined && (row.hash !== hash || (row.key !== key && compareBytes(row.key, key) !== 0)))
      row = row.next;
    return row;
  }

  /** The map must not have a row with this key. */
  add(row: Row): void {
    if (++this.#size > this.#buckets.length) this.#grow();
    this.#link(row);
  }

  /** The row must be in the map. */
  delete(row: Row): void {
    const bucket = row.hash & (this.#buckets.length - 1);
    let before = this.#buckets[bucket]!;
    if (before === row) {
      this.#buckets[bucket] = row.next;
    } else {
      while (before.next !== row) before = before.next!;
      before.next = row.next;
    }
    this.#size--;
  }

  #link(row: Row): void {
    const bucket = row.hash & (this.#buckets.length - 1);
    row.next = this.#buckets[bucket];
    this.#buckets[bucket] = row;
  }

  #grow(): void {
    const old = this.#buckets;
    this.#buckets = new Array<Row | undefined>(GROWTH * old.length).fill(undefined);
    for (let row of old) {
      while (row !== undefined) {
        const { next } = row;
        this.#link(row);
        row = next;
      }
    }
  }
}
