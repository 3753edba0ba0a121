/**
 * Range reads and point-in-time views on LevelDB, with workarounds for two defects.
 *
 * An iterator skips unreadable blocks, and the binding reports the error only at the iterator's end. A page that stops
 * earlier would silently lack rows, and a Raft snapshot would spread the loss. An iterator is therefore aborted and
 * read once more, which surfaces the error. (A second pass would miss transient errors, and seeking past the range
 * blocks the event loop.)
 *
 * An open snapshot makes LevelDB keep several versions of a row. If they straddle two tables, compaction can move the
 * newer one below the older, which resurrects old or deleted data (google/leveldb#320, fixed after the bundled
 * version). `LevelView` therefore swaps its snapshot for an iterator before any write. An iterator pins the old tables
 * without affecting compaction.
 */

import { isUtf8 } from 'node:buffer';
import { Mutex } from '../../../mutex.ts';
import type { EngineRange, EngineRow } from '../../../raft/index.ts';
import { type Db, type NativeSnapshot, type OpenIterator, openIterator, type RowIterator } from './level-binding.ts';

const PAGE_ROWS = 1000;
const PAGE_BYTES = 256 * 1024;
/** Starts small, because a view's unbounded iterator reads past the end of a short range. */
const FIRST_PAGE_ROWS = 8;
/** Sorts above every key in use. Written at an engine's first flush. */
export const SENTINEL_KEY = Buffer.alloc(17, 0xff);
const BEFORE_SENTINEL = Buffer.concat([SENTINEL_KEY.subarray(1), Buffer.of(0)]);
const ALL: EngineRange = { gte: Buffer.alloc(0), lt: SENTINEL_KEY };

/** The iterator stays valid after `snapshot` is closed. */
const iterate = (
  db: Db,
  { gte, lt, maxBytes = PAGE_BYTES, value, reverse }: EngineRange,
  snapshot: NativeSnapshot,
  keyEncoding: 'buffer' | 'utf8' = 'buffer',
) =>
  openIterator(db, snapshot, {
    keyEncoding,
    gte,
    lt,
    reverse: reverse === true,
    // Most of the cost of a scan is the buffer that the binding allocates for each key and each value.
    values: value === undefined,
    // The binding allocates an empty buffer even for an omitted value, unless values are strings.
    ...(value !== undefined && { valueEncoding: 'utf8' }),
    // The binding stops after exceeding the high-water mark; we want to stop on reaching `maxBytes`.
    highWaterMarkBytes: Math.max(0, Math.min(maxBytes, PAGE_BYTES) - 1),
  });

/** Reads a range. Rejects with LEVEL_CORRUPTION if it encounters an undecodable block. */
export async function readRange(db: Db, range: EngineRange, snapshot: NativeSnapshot | null): Promise<EngineRow[]> {
  const rows: EngineRow[] = [];
  if ((range.limit ?? 1) <= 0) return rows;
  const now = snapshot ?? db.snapshot();
  const { iterator, abortAndCheck } = iterate(db, range, now);
  // Both iterators are opened now, because the snapshot may be released during the first read.
  const text = range.isCount && isUtf8(range.gte) && isUtf8(range.lt) ? iterate(db, range, now, 'utf8') : null;
  if (snapshot === null) void now.close();
  try {
    const counted = text === null ? null : await countAsText(text, range);
    if (counted !== null) return counted;
    if ((await readRows(iterator, range, rows)) !== null) await abortAndCheck();
    return rows;
  } finally {
    await Promise.all([iterator.close(), text?.iterator.close()]);
  }
}

/**
 * Counts rows with an iterator that returns keys as strings, which cost half as much as buffers. Returns null if a page
 * ends with a key that is not UTF-8, because its bytes are lost. The first page is small, so that binary keys waste little.
 */
async function countAsText(
  { iterator, abortAndCheck }: OpenIterator,
  { limit = Number.POSITIVE_INFINITY, value }: EngineRange,
): Promise<EngineRow[] | null> {
  let count = 0;
  let last = '';
  while (count < limit) {
    const page = await iterator.nextv(Math.min(count === 0 ? FIRST_PAGE_ROWS : PAGE_ROWS, limit - count));
    if (page.length === 0) break;
    count += page.length;
    last = String(page.at(-1)![0]);
    if (last.includes('\ufffd')) return null;
  }
  if (count >= limit) await abortAndCheck();
  return Array(count).fill({ key: Buffer.from(last), value });
}

/**
 * Appends to `rows`. Returns the key it stopped at (the last row added or the first beyond the range), or null if the
 * iterator is exhausted.
 */
async function readRows(
  iterator: RowIterator,
  { gte, lt, limit, maxBytes, value: constant, reverse }: EngineRange,
  rows: EngineRow[],
  firstPage = PAGE_ROWS,
): Promise<Buffer | null> {
  const rowsMax = limit ?? Number.POSITIVE_INFINITY;
  const bytesMax = maxBytes ?? Number.POSITIVE_INFINITY;
  const isBeyond = (key: Uint8Array): boolean =>
    reverse ? Buffer.compare(key, gte) < 0 : Buffer.compare(key, lt) >= 0;
  let bytes = 0;
  for (let pageRows = firstPage; ; pageRows = Math.min(PAGE_ROWS, 8 * pageRows)) {
    const page = await iterator.nextv(Math.min(pageRows, rowsMax - rows.length));
    if (page.length === 0) return null;
    const passesEnd = isBeyond(page[page.length - 1]![0]);
    for (const [key, stored] of page) {
      const value = constant ?? stored;
      if (passesEnd && isBeyond(key)) return key as Buffer;
      // The target of a seek is inclusive.
      if (reverse && rows.length === 0 && Buffer.compare(key, lt) >= 0) continue;
      // The binding returns Buffers for every binary encoding.
      rows.push({ key: key as Buffer, value });
      bytes += key.length + value.length;
      if (bytes >= bytesMax || rows.length >= rowsMax) return key as Buffer;
    }
  }
}

/**
 * Reads a reverse range with a view's iterator, and then moves it to its end to surface errors. A further page ends at a
 * row that exists, so its seek steps over no deleted rows.
 */
async function readBackwards(iterator: RowIterator, range: EngineRange): Promise<EngineRow[]> {
  const rows: EngineRow[] = [];
  if ((range.limit ?? 1) <= 0) return rows;
  iterator.seek(Buffer.compare(range.lt, BEFORE_SENTINEL) < 0 ? range.lt : BEFORE_SENTINEL);
  if ((await readRows(iterator, range, rows, FIRST_PAGE_ROWS)) === null) return rows;
  // At most one row is left from here.
  iterator.seek(Buffer.of(0));
  await iterator.nextv(2);
  return rows;
}

/** A reference-counted, point-in-time view of a database. */
export class LevelView {
  readonly #db: Db;
  /** Held until the next write. It gives each read its own iterator, which seeks off the event loop. */
  #snapshot: NativeSnapshot | null = null;
  #iterator: RowIterator | null = null;
  /** An iterator has one direction. Only some views get a second, because every write takes a view. */
  readonly #isReversible: boolean;
  #reverseIterator: RowIterator | null = null;
  readonly #reads = new Mutex();
  #refCount = 1;
  /**
   * Where the last read stopped: no rows exist in `[from, row)`. If it returned `row`, `from` is the next key after it.
   */
  #stop: { readonly from: Buffer; readonly row: Buffer } | null = null;

  constructor(db: Db, isReversible = false) {
    this.#db = db;
    this.#isReversible = isReversible;
    this.#snapshot = db.snapshot();
  }

  /** Adds a reference, which needs its own `close()`. */
  share(): this {
    this.#refCount++;
    return this;
  }

  get isOpen(): boolean {
    return this.#refCount > 0;
  }

  range(range: EngineRange): Promise<EngineRow[]> {
    if (range.reverse && !this.#isReversible) throw new Error('invariant: the snapshot is not reversible');
    const iterator = range.reverse ? this.#reverseIterator : this.#iterator;
    if (iterator === null) return readRange(this.#db, range, this.#snapshot);
    return this.#reads.run(() => (range.reverse ? readBackwards(iterator, range) : this.#readShared(iterator, range)));
  }

  /** The shared iterator cannot be aborted, so this moves it to its end to surface errors. */
  async #readShared(iterator: RowIterator, range: EngineRange): Promise<EngineRow[]> {
    const rows: EngineRow[] = [];
    if ((range.limit ?? 1) <= 0) return rows;
    await this.#seek(iterator, range.gte);
    const row = await readRows(iterator, range, rows, FIRST_PAGE_ROWS);
    const last = rows.at(-1);
    const from = last === undefined ? Buffer.from(range.gte) : Buffer.concat([last.key, Buffer.of(0)]);
    // Also set when the iterator is exhausted, because the caller will request one more page.
    this.#stop = { from, row: row ?? BEFORE_SENTINEL };
    if (row === null) return rows;
    iterator.seek(BEFORE_SENTINEL);
    await iterator.nextv(1);
    return rows;
  }

  /**
   * `seek` runs on the event loop and steps over deleted rows one by one, possibly millions. Where possible, this seeks
   * to a row known to exist and advances asynchronously.
   */
  async #seek(iterator: RowIterator, gte: Uint8Array): Promise<void> {
    const { from, row } = this.#stop ?? { from: SENTINEL_KEY, row: SENTINEL_KEY };
    const isBefore = Buffer.compare(gte, row) <= 0;
    if (Buffer.compare(from, gte) > 0 || (!isBefore && !from.equals(gte))) return iterator.seek(gte);
    iterator.seek(row);
    if (!isBefore) await iterator.nextv(1);
    return undefined;
  }

  /** Must be called before every write. */
  releaseSnapshot(): void {
    if (this.#snapshot === null) return;
    this.#iterator = iterate(this.#db, ALL, this.#snapshot).iterator;
    if (this.#isReversible)
      this.#reverseIterator = iterate(this.#db, { ...ALL, reverse: true }, this.#snapshot).iterator;
    void this.#snapshot.close();
    this.#snapshot = null;
  }

  async close(): Promise<void> {
    if (--this.#refCount > 0) return;
    await this.#snapshot?.close();
    await this.#iterator?.close();
    await this.#reverseIterator?.close();
  }
}
