/**
 * Finds a key that a shard's part of a backup has twice, without holding all keys. A part begins with the few writes of
 * unfinished transactions, and continues in ascending order. Only the keys before that run need to be remembered.
 */

/** Twice the size that a shard's unfinished transactions can have. */
const MAX_UNSORTED_BYTES = 64 * 1024 * 1024;
const KEY_OVERHEAD_BYTES = 16;

export class DuplicateKeys {
  #last = '';
  #count = 0;
  #bytes = 0;
  /** The keys before the last ascending run. */
  #unsorted = { count: 0, bytes: 0 };
  readonly #seen = new Set<string>();

  /** The first pass. Returns false if too many keys are out of order. */
  observe(key: Buffer): boolean {
    const name = key.toString('latin1');
    if (name <= this.#last) this.#unsorted = { count: this.#count, bytes: this.#bytes };
    this.#last = name;
    this.#count++;
    this.#bytes += key.length + KEY_OVERHEAD_BYTES;
    return this.#unsorted.bytes <= MAX_UNSORTED_BYTES;
  }

  get needsSecondPass(): boolean {
    return this.#unsorted.count > 0;
  }

  /** The second pass, over the same keys in the same order. */
  isDuplicate(key: Buffer): boolean {
    const name = key.toString('latin1');
    if (this.#seen.has(name)) return true;
    if (this.#seen.size < this.#unsorted.count) this.#seen.add(name);
    return false;
  }
}
