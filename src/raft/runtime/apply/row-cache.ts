/**
 * A node-wide LRU cache of rows. Even a hit in the engine's block cache costs as much as the rest of applying a small
 * write.
 *
 * Values are stored as latin1 strings, which need no off-heap allocation and, unlike buffer views, do not retain the
 * frame they arrived in.
 */
import { LRUCache } from 'lru-cache';

/** Larger values cost more to copy than they save. */
const VALUE_BYTES_MAX = 4_096;
/** Estimated bookkeeping cost per row. */
const ROW_OVERHEAD_BYTES = 128;

/** Marks a row that does not exist. Outside latin1, so no value can equal it. */
const ABSENT = '\u0100';

/** Mutable, so that a write of the same size can skip the LRU update. */
interface CachedRow {
  text: string;
}

export class RowCache {
  readonly #rows: LRUCache<string, CachedRow> | null;
  #scopes = 0;

  /** A size of 0 disables the cache. */
  constructor(maxBytes: number) {
    this.#rows =
      maxBytes <= 0
        ? null
        : new LRUCache({
            maxSize: maxBytes,
            sizeCalculation: (row, key) => key.length + row.text.length + ROW_OVERHEAD_BYTES,
          });
  }

  get bytes(): number {
    return this.#rows?.calculatedSize ?? 0;
  }

  /** Returns a new namespace for one engine. All writes to that engine must go through it. */
  scope(): RowScope {
    return new RowScope(this.#rows, `${(this.#scopes++).toString(36)}/`);
  }
}

export class RowScope {
  readonly #rows: LRUCache<string, CachedRow> | null;
  readonly #prefix: string;
  #lastKey: Uint8Array | null = null;
  #lastName = '';
  /** The most recently used row. Updating it after eviction is harmless. */
  #lastRow: CachedRow | undefined = undefined;
  #lastRowName = '';

  constructor(rows: LRUCache<string, CachedRow> | null, prefix: string) {
    this.#rows = rows;
    this.#prefix = prefix;
  }

  /**
   * Returns the cache key for a row. Reuses the last string and its hash, because a read is often followed by a write
   * of the same row. `key` must not be mutated.
   */
  nameOf(key: Uint8Array): string {
    if (key === this.#lastKey) return this.#lastName;
    this.#lastKey = key;
    this.#lastName = this.#prefix + textOf(key);
    return this.#lastName;
  }

  /** Returns null if the row is known not to exist, and undefined on a cache miss. */
  get(name: string): Buffer | null | undefined {
    const row = this.#rows?.get(name);
    if (row === undefined) return undefined;
    this.#lastRow = row;
    this.#lastRowName = name;
    return bytesOf(row);
  }

  /** Like `get`, but does not update recency. */
  peek(name: string): Buffer | null | undefined {
    const row = this.#rows?.peek(name);
    return row === undefined ? undefined : bytesOf(row);
  }

  /** Caches the result of a read. */
  fill(name: string, value: Uint8Array | null): void {
    if (value === null || value.length <= VALUE_BYTES_MAX) this.#store(name, value === null ? ABSENT : textOf(value));
  }

  #store(name: string, text: string): void {
    if (this.#rows === null) return;
    this.#lastRow = { text };
    this.#lastRowName = name;
    this.#rows.set(name, this.#lastRow);
  }

  /** Updates a row if it is cached. Writes alone do not populate the cache. */
  update(name: string, value: Uint8Array | null): void {
    const row = name === this.#lastRowName ? this.#lastRow : this.#rows?.peek(name);
    if (row === undefined) return;
    if (value !== null && value.length > VALUE_BYTES_MAX) {
      this.#lastRowName = '';
      this.#rows?.delete(name);
      return;
    }
    const text = value === null ? ABSENT : textOf(value);
    if (text.length === row.text.length) row.text = text;
    else this.#store(name, text);
  }
}

const bytesOf = ({ text }: CachedRow): Buffer | null => (text === ABSENT ? null : Buffer.from(text, 'latin1'));

/** Wraps the bytes without copying. */
export const asBuffer = (bytes: Uint8Array): Buffer =>
  Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);

const textOf = (bytes: Uint8Array): string => asBuffer(bytes).toString('latin1');
