/**
 * Reads rows out of LevelDB, and learns whether these are all of them.
 *
 * An iterator of LevelDB passes over a block that it can't read or decode, and keeps the error. The binding asks for it only
 * where an iterator comes to its end: a page that ends before that would lack the block's rows and say nothing, and a
 * snapshot made of such pages would hand the hole on to sound replicas (F35). So an iterator that is left early is stopped
 * first. Then it reads nothing more, and its next answer is the error that it kept, or else that it was stopped.
 *
 * Another trap is set by snapshots (google/leveldb#320, mended after the version that the binding has). LevelDB keeps every version of a row
 * that is younger than the oldest of them. Where a table is full between two versions of one row, the older one begins the next table, and
 * LevelDB may merge the first table by itself into the level below. Then `get` finds the older version first; and if the younger one was a
 * deletion, it is dropped on that way, and the row is back for good. So no snapshot is open any more while something is written: an iterator
 * takes its place (`LevelView`). That holds on to the tables that there were, and does not matter to what LevelDB makes of them.
 *
 * Not taken: a second iterator over the same keys costs more, and finds nothing where the block can be read the second time;
 * `seek` behind the range reads the ends of all levels, and does so on the event loop.
 */
import type { ClassicLevel } from 'classic-level';
import type { EngineRange, EngineRow } from '../../../raft/index.js';
import { SerialQueue } from './serial-queue.js';

export type Db = ClassicLevel<Uint8Array, Buffer>;
type NativeSnapshot = ReturnType<Db['snapshot']>;
type RowIterator = ReturnType<typeof newIterator>;

const PAGE_ROWS = 1000;
const PAGE_BYTES = 256 * 1024;
/** An iterator over all rows reads on behind a range that is short. */
const FIRST_PAGE_ROWS = 8;
/** Behind every key in use; an engine has this row from its first flush on. */
export const SENTINEL_KEY = Buffer.alloc(17, 0xff);
const BEFORE_SENTINEL = Buffer.concat([SENTINEL_KEY.subarray(1), Buffer.of(0)]);
const ALL: EngineRange = { gte: Buffer.alloc(0), lt: SENTINEL_KEY };
const NO_OP = { value: () => undefined };

/**
 * What the binding uses of an AbortSignal, for a third of the price. It never says that it is `aborted`: then the binding
 * would answer by itself, without asking the iterator.
 */
class LightAbortSignal {
  readonly aborted = false;
  #stop: (() => void) | null = null;

  addEventListener(_type: 'abort', stop: () => void): void {
    this.#stop = stop;
  }

  removeEventListener(): void {
    this.#stop = null;
  }

  abort(): void {
    this.#stop?.();
  }
}

/**
 * LevelDB needs a snapshot when an iterator is made, and never again: it may be closed at once. The binding
 * would have it open whenever the iterator reads.
 */
const newIterator = (
  db: Db,
  { gte, lt, maxBytes = PAGE_BYTES }: EngineRange,
  snapshot: NativeSnapshot,
  stop?: LightAbortSignal,
) =>
  db.iterator<Uint8Array, Buffer>({
    gte,
    lt,
    // A page ends with the row that exceeds this: the row that reaches `maxBytes` exceeds one byte less.
    highWaterMarkBytes: Math.max(0, Math.min(maxBytes, PAGE_BYTES) - 1),
    ...(stop === undefined ? {} : { signal: stop as unknown as AbortSignal }),
    snapshot: Object.create(snapshot, { ref: NO_OP, unref: NO_OP }) as NativeSnapshot,
  });

/** Rejects with LEVEL_CORRUPTION when there is a block in the range, as far as it is read, that can't be decoded. */
export async function readRange(db: Db, range: EngineRange, snapshot: NativeSnapshot | null): Promise<EngineRow[]> {
  const rows: EngineRow[] = [];
  if ((range.limit ?? 1) <= 0) return rows;
  const stop = new LightAbortSignal();
  const now = snapshot ?? db.snapshot();
  const iterator = newIterator(db, range, now, stop);
  if (snapshot === null) void now.close();
  try {
    if ((await readRows(iterator, range, rows)) !== null) await abortAndCheck(iterator, stop);
    return rows;
  } finally {
    await iterator.close();
  }
}

/** Returns the row at which it has stopped: the last one that it gives, or one behind the range, with none in between. null: there are no more. */
async function readRows(
  iterator: RowIterator,
  { lt, limit, maxBytes }: EngineRange,
  rows: EngineRow[],
  firstPage = PAGE_ROWS,
): Promise<Buffer | null> {
  const rowsMax = limit ?? Number.POSITIVE_INFINITY;
  const bytesMax = maxBytes ?? Number.POSITIVE_INFINITY;
  let bytes = 0;
  for (let pageRows = firstPage; ; pageRows = Math.min(PAGE_ROWS, 8 * pageRows)) {
    const page = await iterator.nextv(Math.min(pageRows, rowsMax - rows.length));
    if (page.length === 0) return null;
    const passesEnd = Buffer.compare(page[page.length - 1]![0], lt) >= 0;
    for (const [key, value] of page) {
      if (passesEnd && Buffer.compare(key, lt) >= 0) return key as Buffer;
      // The binding hands out Buffers for every binary encoding.
      rows.push({ key: key as Buffer, value });
      bytes += key.length + value.length;
      if (bytes >= bytesMax || rows.length >= rowsMax) return key as Buffer;
    }
  }
}

async function abortAndCheck(iterator: RowIterator, stop: LightAbortSignal): Promise<void> {
  stop.abort();
  const more = await iterator.nextv(1).catch((error: Error & { readonly code?: unknown }) => {
    if (error.code === 'LEVEL_ABORTED') return [];
    throw error;
  });
  // None where its last page was its end: then it has been asked with that.
  if (more.length > 0) throw new Error('an iterator of LevelDB reads on although it was stopped');
}

/** The rows of one moment, while others are written. */
export class LevelView {
  readonly #db: Db;
  /** Until something is written: then each range has an iterator of its own, which does all its work beside the event loop. */
  #snapshot: NativeSnapshot | null = null;
  #iterator: RowIterator | null = null;
  readonly #reads = new SerialQueue();
  #refCount = 1;
  /** Where the last range has stopped: from `from` up to `row` there is nothing. Where `row` was given, `from` is just behind it. */
  #stop: { readonly from: Buffer; readonly row: Buffer } | null = null;

  /** As it is now. */
  constructor(db: Db) {
    this.#db = db;
    this.#snapshot = db.snapshot();
  }

  /** For one more user, who closes it too. */
  share(): this {
    this.#refCount++;
    return this;
  }

  get isOpen(): boolean {
    return this.#refCount > 0;
  }

  range(range: EngineRange): Promise<EngineRow[]> {
    const iterator = this.#iterator;
    if (iterator === null) return readRange(this.#db, range, this.#snapshot);
    return this.#reads.run(() => this.#readShared(iterator, range));
  }

  /** It can't be stopped to learn of errors, as it is needed again: they are told at its end. */
  async #readShared(iterator: RowIterator, range: EngineRange): Promise<EngineRow[]> {
    const rows: EngineRow[] = [];
    if ((range.limit ?? 1) <= 0) return rows;
    await this.#seek(iterator, range.gte);
    const row = await readRows(iterator, range, rows, FIRST_PAGE_ROWS);
    const last = rows.at(-1);
    const from = last === undefined ? Buffer.from(range.gte) : Buffer.concat([last.key, Buffer.of(0)]);
    // Also at the end of all rows: the caller does not know that it is there, and asks once more.
    this.#stop = { from, row: row ?? BEFORE_SENTINEL };
    if (row === null) return rows;
    iterator.seek(BEFORE_SENTINEL);
    await iterator.nextv(1);
    return rows;
  }

  /**
   * `seek` works on the event loop, and passes over deleted rows one by one, perhaps a million of them. So it goes to a row that is there, if one
   * is known, and the iterator goes on from it beside the event loop.
   */
  async #seek(iterator: RowIterator, gte: Uint8Array): Promise<void> {
    const { from, row } = this.#stop ?? { from: SENTINEL_KEY, row: SENTINEL_KEY };
    const isBefore = Buffer.compare(gte, row) <= 0;
    if (Buffer.compare(from, gte) > 0 || (!isBefore && !from.equals(gte))) return iterator.seek(gte);
    iterator.seek(row);
    if (!isBefore) await iterator.nextv(1);
    return undefined;
  }

  /** To be called before anything is written. */
  releaseSnapshot(): void {
    if (this.#snapshot === null) return;
    this.#iterator = newIterator(this.#db, ALL, this.#snapshot);
    void this.#snapshot.close();
    this.#snapshot = null;
  }

  async close(): Promise<void> {
    if (--this.#refCount > 0) return;
    await this.#snapshot?.close();
    await this.#iterator?.close();
  }
}
