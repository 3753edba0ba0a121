/**
 * The read side of the applied state. A row comes from the cache, the write buffer or the pinned rows, into which the
 * engine's rows are loaded off the event loop. Only a row that nobody has loaded is read with a blocking call.
 *
 * A load starts only for a row that is not in the write buffer, so the engine has its current value. A later write
 * updates the pinned row, and the loaded value is then discarded.
 *
 * Log entries and queries load their rows through separate queues. Behind a flood of reads, the replica would otherwise
 * apply nothing for seconds, and count as lagging.
 */
import { asBuffer } from '../../byte-reader.ts';
import type { EngineOp, RowLoader, RowPins, RowUser, StateEngine } from '../../ports.ts';
import { asError, EngineReadError, isCorruption } from '../context/corruption.ts';
import { type LoadListener, LoadQueue } from './load-queue.ts';
import { hashOf, type RowCache } from './row-cache.ts';
import { type HashedRow, RowMap } from './row-map.ts';

const MAX_PREFETCHED_ROWS = 8_192;
/** Bounds the pinned values. Any others are read again when needed, by then from the operating system's cache. */
const MAX_PINNED_BYTES = 16 * 1024 * 1024;
/** The log must load its rows faster than clients can write them, even while the event loop turns slowly. */
const LARGE_ROWS_AT_ONCE = { log: 16, query: 4 } as const;
/** Aborts a query. Shared, because capturing a stack costs more than the query. */
const NOT_IN_MEMORY = new Error('a row is not in memory');

interface PinnedRow extends HashedRow<PinnedRow> {
  /** Null if the row does not exist, undefined if it is not in memory. */
  value: Uint8Array | null | undefined;
  /** The row is dropped when this reaches 0. A load in progress counts as one pin. */
  pinCount: number;
  loadedBytes: number;
  /** The size of a value that was loaded but not kept. */
  droppedBytes: number;
  isPrefetched: boolean;
  /** The row is in a queue of the log. If a query asked for it earlier, it is in both, and the first load counts. */
  isForLog: boolean;
  /** Null unless the row is loading. */
  waiters: { resolve(): void; reject(error: Error): void; isWanted: (() => boolean) | undefined }[] | null;
}

interface Queues {
  readonly small: LoadQueue<PinnedRow>;
  /**
   * A narrow queue for rows that may be large. The other one shrinks its window only after it has seen a large row, by
   * which time it could have requested 128 rows of 1 MiB.
   */
  readonly large: LoadQueue<PinnedRow>;
}

export class RowReader implements RowLoader {
  readonly #engine: Pick<StateEngine, 'get'>;
  readonly #cache: RowCache;
  readonly #scope: number;
  readonly #buffered: (key: Uint8Array, hash: number) => EngineOp | undefined;
  readonly #queues: Readonly<Record<RowUser, Queues>>;
  #isLarge = (_key: Uint8Array): boolean => false;
  #pinned = new RowMap<PinnedRow>();
  #pinnedBytes = 0;
  /** 1 for each first byte of a key that has been cached. Indexes are only written, and need no search of the cache. */
  readonly #cachedTables = new Uint8Array(256);
  /** Receives the keys that the running query lacks. Null outside of queries. */
  #missing: Uint8Array[] | null = null;

  /** @param buffered Returns the latest write to a row that the engine has not completed. */
  constructor(
    engine: Pick<StateEngine, 'get' | 'getMany'>,
    cache: RowCache,
    buffered: (key: Uint8Array, hash: number) => EngineOp | undefined,
  ) {
    this.#engine = engine;
    this.#cache = cache;
    this.#scope = cache.newScope();
    this.#buffered = buffered;
    const listener: LoadListener<PinnedRow> = {
      dropIfUnwanted: (row) => {
        if (row.isForLog || !row.waiters?.every(({ isWanted }) => isWanted?.() === false)) return false;
        for (const { resolve } of this.#endLoad(row)) resolve();
        return true;
      },
      loaded: (row, value) => this.#loaded(row, value),
      failed: (row, error) => {
        if (row.waiters === null) return;
        for (const { reject } of this.#endLoad(row)) reject(asReadError(error));
      },
    };
    const newQueues = (user: RowUser): Queues => ({
      small: new LoadQueue(engine, listener),
      large: new LoadQueue(engine, listener, LARGE_ROWS_AT_ONCE[user]),
    });
    this.#queues = { log: newQueues('log'), query: newQueues('query') };
  }

  expectLarge(isLarge: (key: Uint8Array) => boolean): void {
    this.#isLarge = isLarge;
  }

  /** Returns the hash that `written` takes, and that `buffered` receives. */
  hashOf(key: Uint8Array): number {
    return hashOf(this.#scope, key);
  }

  get(key: Uint8Array): Buffer | undefined {
    const hash = this.hashOf(key);
    const cached = this.#cache.get(this.#scope, key, hash);
    if (cached !== undefined) return cached ?? undefined;
    const value = this.peek(key, undefined, hash);
    this.#fill(key, value ?? null, hash);
    return value;
  }

  peek(key: Uint8Array, readAhead?: () => Uint8Array[], hash = this.hashOf(key)): Buffer | undefined {
    const value = this.#inMemory(key, hash);
    if (value !== undefined) return value === null ? undefined : asBuffer(value);
    if (this.#missing !== null && this.#pinned.get(key, hash)?.waiters !== null) {
      this.#missing.push(key, ...(readAhead?.() ?? []));
      throw NOT_IN_MEMORY;
    }
    try {
      return this.#engine.get(key);
    } catch (error) {
      throw asReadError(error);
    }
  }

  #inMemory(key: Uint8Array, hash: number): Uint8Array | null | undefined {
    const value = (this.#pinned.get(key, hash) ?? this.#buffered(key, hash))?.value;
    return value === undefined ? this.#cache.get(this.#scope, key, hash) : value;
  }

  #fill(key: Uint8Array, value: Uint8Array | null, hash: number): void {
    this.#cachedTables[key[0]!] = 1;
    this.#cache.fill(this.#scope, key, value, hash);
  }

  /** Must be called for every write. */
  written(key: Uint8Array, hash: number, value: Uint8Array | null): void {
    if (this.#cachedTables[key[0]!] === 1) this.#cache.update(this.#scope, key, value, hash);
    const row = this.#pinned.get(key, hash);
    if (row !== undefined) row.value = value;
  }

  isCached(key: Uint8Array): boolean {
    return this.#cache.has(this.#scope, key);
  }

  borrow(key: Uint8Array): Buffer | undefined {
    return this.#cache.borrow(this.#scope, key);
  }

  pin(keys: readonly Uint8Array[]): boolean {
    for (const key of keys) if (!this.isCached(key)) return false;
    this.#cache.deferred = [];
    return true;
  }

  unpin(): void {
    const keys = this.#cache.deferred;
    if (keys === null) return;
    this.#cache.deferred = null;
    for (const key of keys) {
      const hash = this.hashOf(key);
      const value = this.#cache.get(this.#scope, key, hash) === undefined ? this.#inMemory(key, hash) : undefined;
      if (value !== undefined) this.#fill(key, value, hash);
    }
  }

  prefetch(key: Uint8Array): void {
    const hash = this.hashOf(key);
    if (this.#cache.has(this.#scope, key, hash) || this.#pinned.size >= MAX_PREFETCHED_ROWS) return;
    const row = this.#acquire(key, 'log', hash);
    row.isPrefetched = true;
    this.#release(row);
  }

  newPins(user: RowUser = 'query'): RowPins {
    const rows: PinnedRow[] = [];
    const add = (keys: readonly Uint8Array[], isWanted?: () => boolean): Promise<void> | null => {
      const loads: Promise<void>[] = [];
      for (const key of keys) {
        const row = this.#acquire(key, user);
        rows.push(row);
        if (row.waiters !== null)
          loads.push(new Promise((resolve, reject) => row.waiters!.push({ resolve, reject, isWanted })));
      }
      return loads.length > 1 ? Promise.all(loads).then(() => undefined) : (loads[0] ?? null);
    };
    return {
      add,
      attempt: (query) => add(this.#missingFor(query)),
      totals: () => ({
        rows: rows.length,
        bytes: rows.reduce((sum, { value, droppedBytes }) => sum + (value?.length ?? droppedBytes), 0),
      }),
      release: () => {
        while (rows.length > 0) this.#release(rows.pop()!);
      },
    };
  }

  #missingFor(query: () => void): Uint8Array[] {
    const missing: Uint8Array[] = [];
    this.#missing = missing;
    try {
      query();
    } catch (error) {
      if (error !== NOT_IN_MEMORY) throw error;
    } finally {
      this.#missing = null;
    }
    return missing;
  }

  #acquire(key: Uint8Array, user: RowUser, hash = this.hashOf(key)): PinnedRow {
    let row = this.#pinned.get(key, hash);
    if (row === undefined) {
      const value = this.#inMemory(key, hash);
      row = {
        key,
        hash,
        next: undefined,
        value,
        pinCount: 0,
        loadedBytes: 0,
        droppedBytes: 0,
        isPrefetched: false,
        isForLog: false,
        waiters: null,
      };
      this.#pinned.add(row);
      if (value === undefined) this.#startLoad(row, user);
    } else if (user === 'log' && row.waiters !== null && !row.isForLog) {
      this.#enqueue(row, user);
    }
    row.pinCount++;
    return row;
  }

  #release(row: PinnedRow): void {
    if (--row.pinCount > 0) return;
    if (row.isPrefetched && row.value !== undefined) this.#fill(row.key, row.value, row.hash);
    this.#pinnedBytes -= row.loadedBytes;
    this.#pinned.delete(row);
    // Keeps the map in the young generation (docs/design/raft.md, "Garbage collection").
    if (this.#pinned.size === 0) this.#pinned = new RowMap();
  }

  #startLoad(row: PinnedRow, user: RowUser): void {
    row.pinCount++;
    row.waiters = [];
    this.#enqueue(row, user);
  }

  #enqueue(row: PinnedRow, user: RowUser): void {
    row.isForLog = user === 'log';
    this.#queues[user][this.#isLarge(row.key) ? 'large' : 'small'].add(row);
  }

  #loaded(row: PinnedRow, value: Buffer | null): void {
    if (row.waiters === null) return;
    const wasWritten = row.value !== undefined;
    if (!wasWritten && this.#pinnedBytes < MAX_PINNED_BYTES) {
      row.value = value;
      row.loadedBytes = value?.length ?? 0;
      this.#pinnedBytes += row.loadedBytes;
    } else if (!wasWritten) {
      row.droppedBytes = value?.length ?? 0;
    }
    for (const { resolve } of this.#endLoad(row)) resolve();
  }

  #endLoad(row: PinnedRow): NonNullable<PinnedRow['waiters']> {
    const waiters = row.waiters!;
    row.waiters = null;
    this.#release(row);
    return waiters;
  }
}

/** Wraps I/O errors so that they are not mistaken for corruption. */
const asReadError = (error: unknown): Error =>
  isCorruption(error) ? error : new EngineReadError(asError(error).message, { cause: error });
