/**
 * Tells that an idempotency record is not stored, so that the first attempt of a write needs no lookup. Local to this
 * process. See "Idempotency records" in docs/design/storage.md.
 *
 * A false positive costs a lookup. A false negative would apply a write twice on one replica, or overwrite an expired
 * row without subtracting it from the totals. A Bloom filter cannot remove an item, so records are grouped into buckets
 * by their time of expiry, and a bucket is cleared when its last row has been deleted.
 */

const BUCKET_MS = 120_000;
/** Buckets are reused in turn. Together they span more than the time for which a record is stored. */
const BUCKETS = 10;
/** Gives about 0.04 % false positives for each full Bloom filter. */
const BITS_PER_RECORD = 20;
const BLOCK_WORDS = 8;
const BLOCK_BYTES = 4 * BLOCK_WORDS;
const MIN_BLOCKS = 64;
/** A bucket that outgrows its Bloom filters gets another one, with room for this multiple of its records. */
const GROWTH = 3;
/** Odd multipliers that choose one bit in each word of a block, from the Parquet format. */
const SALTS = Int32Array.of(
  0x47b6137b,
  0x44974d91,
  0x8824ad5b,
  0xa2b7289d,
  0x705495c7,
  0x2df1424b,
  0x9efc4947,
  0x5c6bfb31,
);

/** The result of the latest `hashId`: one hash chooses the block, and the other the bits. */
let blockHash = 0;
let bitsHash = 0;

/**
 * The input of the latest hash. A write tests the filter and then adds to it, and the writes of a batch usually have one
 * idempotency key, so this saves hashing either twice. Key buffers are never modified, so comparing references is enough.
 */
let hashedKey: Uint8Array | undefined;
let hashedIdempotencyKey = '';
let seedA = 0;
let seedB = 0;

const mixA = (hash: number, byte: number): number => Math.imul(hash ^ (hash >>> 15) ^ byte, 0x9e3779b1);
const mixB = (hash: number, byte: number): number => Math.imul((hash ^ (hash >>> 13)) + byte, 0x85ebca6b);

function hashId(key: Uint8Array, idempotencyKey: string): void {
  if (idempotencyKey !== hashedIdempotencyKey) {
    hashedIdempotencyKey = idempotencyKey;
    seedA = seedB = idempotencyKey.length;
    for (let i = 0; i < idempotencyKey.length; i++) {
      seedA = mixA(seedA, idempotencyKey.charCodeAt(i));
      seedB = mixB(seedB, idempotencyKey.charCodeAt(i));
    }
  } else if (key === hashedKey) return;
  hashedKey = key;
  let a = seedA;
  let b = seedB;
  for (let i = 0; i < key.length; i++) {
    a = mixA(a, key[i]!);
    b = mixB(b, key[i]!);
  }
  blockHash = mixA(a, 0) >>> 2;
  bitsHash = b ^ (b >>> 13);
}

/** A blocked Bloom filter (Putze, Sanders and Singler, 2007), in which a test reads one cache line. */
class BloomFilter {
  readonly words: Int32Array;
  /** The number of records that still fit. Further ones only raise the rate of false positives. */
  room: number;
  readonly #blocks: number;

  constructor(blocks: number) {
    this.#blocks = blocks;
    this.words = new Int32Array(blocks * BLOCK_WORDS);
    this.room = Math.floor((8 * this.words.byteLength) / BITS_PER_RECORD);
  }

  /** Tests the latest hash. */
  has(): boolean {
    const at = (blockHash % this.#blocks) * BLOCK_WORDS;
    for (let i = 0; i < BLOCK_WORDS; i++) if ((this.words[at + i]! & bitOfWord(i)) === 0) return false;
    return true;
  }

  /** Adds the latest hash. */
  add(): void {
    const at = (blockHash % this.#blocks) * BLOCK_WORDS;
    for (let i = 0; i < BLOCK_WORDS; i++) this.words[at + i]! |= bitOfWord(i);
    this.room--;
  }
}

const bitOfWord = (word: number): number => 1 << (Math.imul(bitsHash, SALTS[word]!) >>> 27);

function anyHas(filters: readonly BloomFilter[]): boolean {
  for (const filter of filters) if (filter.has()) return true;
  return false;
}

const bytesOf = (filters: readonly BloomFilter[]): number =>
  filters.reduce((sum, { words }) => sum + words.byteLength, 0);

interface Bucket {
  filters: BloomFilter[];
  /** The number of stored records. After the shard has given up slots, it is too high until the next rebuild. */
  records: number;
  /** No record of the bucket expires earlier. */
  earliestMs: number;
}

const bucketOf = (expiresMs: number): number => Math.floor(Math.max(0, expiresMs) / BUCKET_MS) % BUCKETS;

export class IdempotencyFilter {
  readonly #buckets: Bucket[] = Array.from({ length: BUCKETS }, () => ({
    filters: [],
    records: 0,
    earliestMs: Number.POSITIVE_INFINITY,
  }));
  /** The Bloom filters of all buckets. */
  #filters: readonly BloomFilter[] = [];
  readonly #freeBytes: () => number;
  /** False until all stored records have been added. */
  #isComplete = true;
  /** False while the counts of the buckets lack some stored records. */
  #isCounted = true;

  /** @param freeBytes returns the memory that the node has left for the filters of all its replicas */
  constructor(freeBytes: () => number = () => Number.POSITIVE_INFINITY) {
    this.#freeBytes = freeBytes;
  }

  /** Call if the state was opened with records. Every record is then reported as possibly stored, until a rebuild. */
  invalidate(): void {
    this.#isComplete = false;
    this.#isCounted = false;
  }

  get isComplete(): boolean {
    return this.#isComplete;
  }

  mayContain(key: Uint8Array, idempotencyKey: string): boolean {
    if (!this.#isComplete) return true;
    hashId(key, idempotencyKey);
    return anyHas(this.#filters);
  }

  /** Must be called for every record that is stored. */
  add(key: Uint8Array, idempotencyKey: string, expiresMs: number): void {
    const number = bucketOf(expiresMs);
    const bucket = this.#buckets[number]!;
    bucket.records++;
    bucket.earliestMs = Math.min(bucket.earliestMs, expiresMs);
    hashId(key, idempotencyKey);
    // A rebuild adds records that the filters may have already.
    if (this.#isCounted || !anyHas(bucket.filters)) this.#filterWithRoom(number).add();
  }

  /** Must be called for every record that is deleted, except those of slots that the shard gives up. */
  remove(expiresMs: number): void {
    const bucket = this.#buckets[bucketOf(expiresMs)]!;
    bucket.records--;
    if (this.#isCounted) this.#clearIfEmpty(bucket);
  }

  #filterWithRoom(number: number): BloomFilter {
    const { filters, records } = this.#buckets[number]!;
    const last = filters.at(-1);
    if (last !== undefined && last.room > 0) return last;
    // At a steady rate of writes, a bucket gets about as many records as the one before it.
    const expected = last === undefined ? 1.25 * this.#buckets.at(number - 1)!.records : GROWTH * records;
    // Give each bucket an equal share of the memory. A bucket that got none would overfill its Bloom filter, which
    // would then match every id.
    const freeBytes = this.#freeBytes();
    const shareBytes = (freeBytes + this.bytes) / BUCKETS - bytesOf(filters);
    const bytes = Math.min((expected * BITS_PER_RECORD) / 8, shareBytes, freeBytes);
    if (last !== undefined && bytes < last.words.byteLength / 4) {
      last.room = Math.ceil(records / 4);
      return last;
    }
    const filter = new BloomFilter(Math.max(MIN_BLOCKS, Math.floor(bytes / BLOCK_BYTES)));
    filters.push(filter);
    this.#filters = [...this.#filters, filter];
    return filter;
  }

  /** No record expires earlier. Infinity if there are none. */
  get earliestMs(): number {
    return this.#isComplete ? Math.min(...this.#buckets.map(({ earliestMs }) => earliestMs)) : 0;
  }

  get bytes(): number {
    return bytesOf(this.#filters);
  }

  /** True if the filter does not reflect exactly the `stored` records. */
  needsRebuild(stored: number): boolean {
    return !this.#isCounted || this.#buckets.reduce((sum, { records }) => sum + records, 0) !== stored;
  }

  /**
   * Starts a rebuild: the caller must add the records that are stored now, and then call `endRebuild`. Changes go on
   * meanwhile. The Bloom filters are kept, so one that was complete stays in use.
   */
  beginRebuild(): void {
    this.#isCounted = false;
    for (const bucket of this.#buckets) bucket.records = 0;
  }

  endRebuild(): void {
    this.#isComplete = true;
    this.#isCounted = true;
    for (const bucket of this.#buckets) this.#clearIfEmpty(bucket);
  }

  #clearIfEmpty(bucket: Bucket): void {
    if (bucket.records < 0) throw new Error('invariant: the idempotency filter has missed a record');
    if (bucket.records > 0) return;
    this.#filters = this.#filters.filter((filter) => !bucket.filters.includes(filter));
    bucket.filters = [];
    bucket.earliestMs = Number.POSITIVE_INFINITY;
  }
}
