/**
 * A node-wide cache of rows, outside the JavaScript heap, where the garbage collector would copy every row twice and
 * keep as much again in evicted ones.
 *
 * Rows are appended to a ring, overwriting the oldest, and found through a lossy hash index (Lim et al., "MICA", NSDI
 * 2014). A row that is read shortly before it would be overwritten is appended again, which approximates LRU.
 *
 *   row := scope:i32 key_length:i32 value_length:i32 key value padding
 */
import { crc32c } from 'node:zlib';
import { BlockPool } from './range-cache.ts';

const HEADER_BYTES = 12;
/** The `value_length` of a row that is known not to exist. */
const ABSENT = -1;
/** Index slots per bucket. */
const WAYS = 8;
/** A hash and a position. */
const SLOT_BYTES = 12;
const CACHE_BYTES_PER_SLOT = 128;
/** From this length on, as for the keys of leases, native code is faster in spite of the cost of the call. */
const LONG_KEY_BYTES = 128;
/** Keeps offsets within 32-bit arithmetic. */
const MAX_CACHE_BYTES = 2 ** 31;
/** A larger row would evict too many others. */
const MAX_ROW_SHARE = 1 / 8;
/** The part of the ring that is overwritten next. */
const OLDEST_SHARE = 1 / 4;

export class RowCache {
  /** The memory for cached ranges, which has a separate budget of the same size. */
  readonly blocks: BlockPool;
  /** Non-null while rows are pinned. Adding a row could evict them, so its key is collected here for later. */
  deferred: Uint8Array[] | null = null;
  readonly #ring: Buffer;
  readonly #words: Int32Array;
  readonly #hashes: Int32Array;
  /**
   * Where each indexed row is, as a count of all bytes ever appended to the ring. A position more than the ring's size
   * behind `#head` has been overwritten, and 0 marks an unused index slot.
   */
  readonly #positions: Float64Array;
  #head: number;
  #scopes: number;

  /**
   * The memory becomes resident as it fills. A size of 0 disables the cache.
   * @param firstScope below 2^30. The scopes seed the hashes of keys.
   */
  constructor(maxBytes: number, firstScope = 0) {
    this.#scopes = firstScope;
    const bytes = Math.min(maxBytes, MAX_CACHE_BYTES);
    const slots = WAYS * Math.max(1, Math.floor(bytes / CACHE_BYTES_PER_SLOT / WAYS));
    this.blocks = new BlockPool(maxBytes);
    this.#hashes = new Int32Array(slots);
    this.#positions = new Float64Array(slots);
    this.#words = new Int32Array(Math.max(1, Math.floor((bytes - slots * SLOT_BYTES) / 4)));
    this.#ring = Buffer.from(this.#words.buffer);
    this.#head = 2 * this.#ring.length;
  }

  /** Returns a new namespace for one engine. Every write to that engine must be passed to `update`. */
  newScope(): number {
    return this.#scopes++;
  }

  has(scope: number, key: Uint8Array, hash = hashOf(scope, key)): boolean {
    return this.#find(scope, key, hash) >= 0;
  }

  /** Returns a copy of the value, null if the row is known not to exist, or undefined on a miss. */
  get(scope: number, key: Uint8Array, hash = hashOf(scope, key)): Buffer | null | undefined {
    const slot = this.#find(scope, key, hash);
    if (slot < 0) return undefined;
    const at = this.#offsetOf(slot);
    const length = this.#words[(at >> 2) + 2]!;
    const value = length === ABSENT ? null : Buffer.allocUnsafe(length);
    const from = at + HEADER_BYTES + key.length;
    if (value !== null) this.#ring.copy(value, 0, from, from + length);
    if (this.#isOld(slot) && !this.#defer(key)) this.#append(slot, scope, key, value);
    return value;
  }

  /** Returns a view of the value in the ring. An old row counts as a miss, so that `get` keeps it from being evicted. */
  borrow(scope: number, key: Uint8Array): Buffer | undefined {
    const slot = this.#find(scope, key, hashOf(scope, key));
    if (slot < 0 || this.#isOld(slot)) return undefined;
    const at = this.#offsetOf(slot);
    const [from, length] = [at + HEADER_BYTES + key.length, this.#words[(at >> 2) + 2]!];
    return length === ABSENT ? undefined : this.#ring.subarray(from, from + length);
  }

  #isOld(slot: number): boolean {
    return this.#head - this.#positions[slot]! > (1 - OLDEST_SHARE) * this.#ring.length;
  }

  /** Adds a row's current value. */
  fill(scope: number, key: Uint8Array, value: Uint8Array | null, hash = hashOf(scope, key)): void {
    if (this.#find(scope, key, hash) >= 0 || this.#defer(key)) return;
    const first = this.#bucketOf(hash);
    let oldest = first;
    for (let slot = first + 1; slot < first + WAYS; slot++) {
      if (this.#positions[slot]! < this.#positions[oldest]!) oldest = slot;
    }
    this.#hashes[oldest] = hash;
    this.#append(oldest, scope, key, value);
  }

  /** Updates a row if it is cached. Writes alone do not populate the cache. */
  update(scope: number, key: Uint8Array, value: Uint8Array | null, hash = hashOf(scope, key)): void {
    const slot = this.#find(scope, key, hash);
    if (slot < 0) return;
    const at = this.#offsetOf(slot);
    if ((value?.length ?? ABSENT) <= this.#words[(at >> 2) + 2]!) this.#setValue(at, key, value);
    else if (this.#defer(key)) this.#positions[slot] = 0;
    else this.#append(slot, scope, key, value);
  }

  #defer(key: Uint8Array): boolean {
    return this.deferred?.push(key) !== undefined;
  }

  /** Returns the row's index slot, or -1. */
  #find(scope: number, key: Uint8Array, hash: number): number {
    const first = this.#bucketOf(hash);
    for (let slot = first; slot < first + WAYS; slot++) {
      if (this.#hashes[slot] !== hash || this.#head - this.#positions[slot]! > this.#ring.length) continue;
      if (this.#matches(this.#offsetOf(slot), scope, key)) return slot;
    }
    return -1;
  }

  #matches(at: number, scope: number, key: Uint8Array): boolean {
    if (this.#words[at >> 2] !== scope || this.#words[(at >> 2) + 1] !== key.length) return false;
    const from = at + HEADER_BYTES;
    if (key.length >= LONG_KEY_BYTES) return this.#ring.compare(key, 0, key.length, from, from + key.length) === 0;
    for (let i = 0; i < key.length; i++) if (this.#ring[from + i] !== key[i]) return false;
    return true;
  }

  #append(slot: number, scope: number, key: Uint8Array, value: Uint8Array | null): void {
    const capacity = this.#ring.length;
    const bytes = (HEADER_BYTES + key.length + (value?.length ?? 0) + 3) & ~3;
    this.#positions[slot] = 0;
    if (bytes > capacity * MAX_ROW_SHARE) return;
    const bytesToEnd = capacity - (this.#head % capacity);
    if (bytes > bytesToEnd) this.#head += bytesToEnd;
    this.#positions[slot] = this.#head;
    this.#head += bytes;
    const at = this.#offsetOf(slot);
    this.#words[at >> 2] = scope;
    this.#words[(at >> 2) + 1] = key.length;
    this.#ring.set(key, at + HEADER_BYTES);
    this.#setValue(at, key, value);
  }

  #setValue(at: number, key: Uint8Array, value: Uint8Array | null): void {
    this.#words[(at >> 2) + 2] = value?.length ?? ABSENT;
    if (value !== null) this.#ring.set(value, at + HEADER_BYTES + key.length);
  }

  #bucketOf(hash: number): number {
    return (hash % this.#hashes.length) & -WAYS;
  }

  #offsetOf(slot: number): number {
    return (this.#positions[slot]! % this.#ring.length) | 0;
  }
}

/** FNV-1a, folded to 31 bits. Keys with the same hash only evict each other. */
export function hashOf(scope: number, key: Uint8Array): number {
  let hash = Math.imul(scope + 1, 0x9e3779b1);
  if (key.length >= LONG_KEY_BYTES) hash ^= crc32c(key);
  else for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key[i]!, 0x01000193);
  return (hash ^ (hash >>> 15)) & 0x7fffffff;
}
