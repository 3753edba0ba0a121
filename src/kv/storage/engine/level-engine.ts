/**
 * Implements `StateEngine` on one LevelDB database. Any call reports corruption as `EngineCorruptError`.
 *
 * The binding runs batches on a thread pool, where they can be reordered, so only one is in flight at a time. Its
 * `compactRange` reports no errors, so a flush succeeds only once LevelDB has deleted all earlier log files, which it
 * does after syncing the tables and the MANIFEST.
 */

import { readdir, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { statVolume, syncDirectory, syncFile } from '../../../file-system.ts';
import type { Mutex } from '../../../mutex.ts';
import type {
  EngineOp,
  EngineRange,
  EngineRow,
  EngineSnapshot,
  ReclaimOutcome,
  SizeMark,
  StateEngine,
  ThrottledJob,
} from '../../../raft/index.ts';
import type { TableFile } from './compression-ratio.ts';
import { EngineCorruptError, isFileFault, mapCorruption } from './errors.ts';
import { BatchPool, type Db, isCompactionDue, liveTables } from './level-binding.ts';
import { levelBuild } from './level-build.ts';
import { writeCheckpoint } from './level-checkpoint.ts';
import { LevelView, readRange, SENTINEL_KEY } from './level-range.ts';
import type { WriteBuffers } from './level-write-buffers.ts';
import { checkLiveTables } from './live-table-check.ts';
import { ReadWriteLock } from './read-write-lock.ts';
import { writeDelayMs } from './reclaim/compaction-backlog.ts';
import { Reclaimer } from './reclaim/reclaimer.ts';
import { logNumber } from './recovery/log-repair.ts';
import { type LevelManifest, readManifest } from './recovery/manifest.ts';
import { markSuspect } from './recovery/table-check.ts';
import { sizeMarks } from './size-marks.ts';

/** Less data than this needs no size marks. */
const MIN_MARKED_BYTES = 256 * 1024;
/** How long `sizeMarks` waits for recent writes to reach a table. */
const MAX_FLUSH_WAIT_MS = 400;
/** Sorts below every key in use. Compacting this empty range only flushes the memtable. */
const UNUSED_KEY = Buffer.alloc(0);
/** Deletions below and above every key in use. */
const BOUNDARY_DELETES: readonly EngineOp[] = [
  { key: UNUSED_KEY, value: null },
  { key: Buffer.alloc(16, 0xff), value: null },
];
const PUT_SENTINEL: readonly EngineOp[] = [{ key: SENTINEL_KEY, value: Buffer.alloc(0) }];
const POLL_MS = 100;
const FLUSH_ATTEMPTS = 3;
/** A snapshot open this long may have pinned many obsolete tables. */
const LONG_READ_MS = 10_000;
/** Enough for a table and a new log file. */
const FLUSH_FREE_BYTES = 16 * 1024 * 1024;
/** A memtable's skip list node, lengths and sequence number. */
const ROW_OVERHEAD_BYTES = 32;

export interface LevelEngineOptions {
  /** Cache of uncompressed blocks. */
  readonly cacheBytes: number;
  /** Size of the memtable; up to two of them are in memory. */
  readonly writeBufferBytes: number;
  /** Limits the tables whose index and filter are in memory. */
  readonly maxOpenFiles: number;
}

/** What an engine shares with others. */
interface SharedParts {
  readonly flushes: Mutex;
  /** The `compactRange` calls of flushes. Each occupies a libuv thread, often for much longer than its flush. */
  readonly flushCalls: Mutex;
  readonly reclaims: Mutex;
  readonly writeBuffers: WriteBuffers;
}

export async function bytesOfFiles(directory: string, names: readonly string[]): Promise<number> {
  let sum = 0;
  for (const name of names) {
    // A compaction may remove a table at any moment.
    sum += await stat(join(directory, name)).then(
      (file) => file.size,
      () => 0,
    );
  }
  return sum;
}

export class LevelEngine implements Omit<StateEngine, 'sizeBytes'> {
  delaysWrites = false;
  readonly #name: string;
  readonly #directory: string;
  readonly #db: Db;
  readonly #shared: SharedParts;
  readonly #reclaimer: Reclaimer;
  readonly #batches: BatchPool;
  /** `getMany` holds a native snapshot while it runs, so it must not overlap a write. */
  readonly #lock = new ReadWriteLock();
  /** The tail of the write queue. After a write fails, all later writes fail with the same error. */
  #lastWrite: Promise<void> = Promise.resolve();
  #hasSentinel = false;
  /** The memtable flush in progress, possibly from an earlier `flush()`. */
  #memtableFlush: Promise<void> | null = null;
  /** The time of the latest flush for long reads. It lies ahead while that flush is waiting. */
  #releaseAtMs = Number.NEGATIVE_INFINITY;
  #writesWaiting = 0;
  #writesDone = 0;
  #writesFlushed = 0;
  /** While a write is in flight, a view of the state before it. */
  #beforeWrite: LevelView | null = null;
  readonly #afterWrite: (() => void)[] = [];
  readonly #views = new Set<LevelView>();
  /**
   * The MANIFEST as of the last flush. The file grows for as long as the database is open. After weeks, reading all of
   * it would take longer than a checkpoint may pause the writes.
   */
  #recentManifest: LevelManifest | null = null;
  #isEvicting = false;
  #closing: Promise<void> | null = null;

  private constructor(name: string, directory: string, db: Db, shared: SharedParts) {
    this.#name = name;
    this.#directory = directory;
    this.#db = db;
    this.#batches = new BatchPool(db);
    this.#shared = shared;
    this.#reclaimer = new Reclaimer({
      name,
      directory,
      db,
      snapshots: this.#views,
      getMany: (keys) => this.getMany(keys),
      flush: () => this.flush(),
      unflushedBytes: async () => bytesOfFiles(directory, await this.#logs()),
      spanAllKeys: () => this.#spanAllKeys(),
    });
  }

  /** The files must have been checked and repaired first. */
  static async open(
    name: string,
    directory: string,
    options: LevelEngineOptions,
    shared: SharedParts,
  ): Promise<LevelEngine> {
    const { Level } = levelBuild();
    const db = new Level<Uint8Array, Buffer>(directory, {
      keyEncoding: 'buffer',
      valueEncoding: 'buffer',
      cacheSize: options.cacheBytes,
      writeBufferSize: options.writeBufferBytes,
      maxOpenFiles: options.maxOpenFiles,
    }) as Db;
    await db.open();
    return new LevelEngine(name, directory, db, shared);
  }

  get(key: Uint8Array): Buffer | undefined {
    try {
      return this.#db.getSync(key);
    } catch (error) {
      throw this.#mapError(error);
    }
  }

  getMany(keys: readonly Uint8Array[]): Promise<(Buffer | undefined)[]> {
    return this.#mapErrors(this.#lock.read(() => this.#db.getMany(keys as Uint8Array[])));
  }

  write(ops: readonly EngineOp[]): Promise<void> {
    if (this.#closing !== null) return Promise.reject(this.#closedError());
    let bytes = 0;
    for (const op of ops) {
      this.#reclaimer.written(op);
      bytes += op.key.length + (op.value?.length ?? 0) + ROW_OVERHEAD_BYTES;
    }
    this.#shared.writeBuffers.grow(this, bytes);
    const writeBatch = this.#batches.encode(ops);
    const write = (): Promise<void> => this.#lock.write(() => this.#write(writeBatch));
    const delayMs = writeDelayMs(this.#db, bytes);
    this.delaysWrites = delayMs > 0;
    // The delay is outside the lock, so that reads continue.
    return this.#enqueue(delayMs < 1 ? write : () => sleep(delayMs).then(write));
  }

  #enqueue(work: () => Promise<void>): Promise<void> {
    const done = this.#writesWaiting++ === 0 ? work() : this.#lastWrite.then(work);
    this.#lastWrite = done.then(() => {
      this.#writesWaiting--;
    });
    return this.#lastWrite;
  }

  /** See `writeCheckpoint`. `whilePaused` sees exactly the checkpoint's rows. A failure does not affect this engine. */
  checkpoint(target: string, whilePaused?: () => void): Promise<TableFile[]> {
    if (this.#closing !== null) return Promise.reject(this.#closedError());
    const betweenWrites = <T>(work: () => Promise<T>): Promise<T> => {
      const both = async (): Promise<T> => {
        whilePaused?.();
        return work();
      };
      return new Promise((resolve, reject) => this.#enqueue(() => both().then(resolve, reject)).catch(reject));
    };
    return writeCheckpoint(
      { db: this.#db, directory: this.#directory, recentManifest: this.#recentManifest, betweenWrites },
      target,
    );
  }

  /** See `checkLiveTables`. */
  checkTables(check: (table: TableFile) => Promise<unknown>): Promise<void> {
    return this.#mapErrors(checkLiveTables(this.#name, () => this.tables(), check));
  }

  async sync(): Promise<void> {
    const logSyncs = (await this.#logs()).map((log) => syncFile(join(this.#directory, log)));
    const unlessFlushed = (error: NodeJS.ErrnoException): void => {
      if (error.code !== 'ENOENT') throw error;
    };
    await Promise.all([syncDirectory(this.#directory), ...logSyncs].map((sync) => sync.catch(unlessFlushed)));
  }

  flush(): Promise<void> {
    return this.#shared.flushes.run(() => this.#flushNow());
  }

  /** Best effort. If LevelDB fails, the next write reports it. */
  evictMemtable(): void {
    if (this.#isEvicting) return;
    this.#isEvicting = true;
    this.#shared.flushes
      .run(async () => {
        this.#isEvicting = false;
        if (await this.canFlush()) await this.#flushMemtable(await this.#logs());
      })
      .catch(() => undefined);
  }

  tables(): TableFile[] {
    if (this.#closing !== null) return [];
    return liveTables(this.#db).map(({ name, sizeBytes }) => ({ path: join(this.#directory, name), sizeBytes }));
  }

  async sizeMarks(range: Pick<EngineRange, 'gte' | 'lt'>, mayFlush = true): Promise<SizeMark[]> {
    // Only tables have marks. A range that is small in them has at most a memtable more, so the caller can read all of it.
    const isLarge = (await this.#db.approximateSize(range.gte, range.lt)) > MIN_MARKED_BYTES;
    if (!isLarge) return [];
    const unflushedBytes = await bytesOfFiles(this.#directory, await this.#logs());
    // If the flush fails, the next write reports it.
    if (mayFlush && unflushedBytes > MIN_MARKED_BYTES && (await this.canFlush()))
      await Promise.race([this.flush().catch(() => undefined), sleep(MAX_FLUSH_WAIT_MS)]);
    return sizeMarks(this.#directory, this.#closing === null ? liveTables(this.#db) : [], range);
  }

  isCompacting(): boolean {
    // The call that flushes the memtable can go on to compact the new table.
    return this.#closing === null && (this.#memtableFlush !== null || isCompactionDue(this.#db));
  }

  canFlush(): Promise<boolean> {
    return this.#reclaimer.hasSpaceFor(0);
  }

  snapshot(reversible = false): EngineSnapshot {
    if (this.#closing !== null) throw this.#closedError();
    if (!reversible) return this.#snapshotOf(this.#beforeWrite?.share() ?? new LevelView(this.#db));
    const take = (): EngineSnapshot => this.#snapshotOf(new LevelView(this.#db, true));
    if (this.#beforeWrite === null) return take();
    // The view from before the write is not reversible, and no other may be opened during it.
    const taken = new Promise<EngineSnapshot>((resolve) => this.#afterWrite.push(() => resolve(take())));
    return { range: async (range) => (await taken).range(range), close: async () => (await taken).close() };
  }

  #snapshotOf(view: LevelView): EngineSnapshot {
    this.#views.add(view);
    const freeMemtable = this.#shared.writeBuffers.retain(this);
    const sinceMs = performance.now();
    let open = true;
    return {
      range: async (range) => {
        if (!open) throw new Error(`a snapshot of engine ${this.#name} is closed`);
        return this.#mapErrors(view.range(range));
      },
      close: async () => {
        if (!open) return;
        open = false;
        freeMemtable();
        await this.#closeView(view);
        if (performance.now() - sinceMs >= LONG_READ_MS) this.#releaseTablesAfterRead().catch(() => undefined);
      },
    };
  }

  range(range: EngineRange): Promise<EngineRow[]> {
    return this.#mapErrors(readRange(this.#db, range, null));
  }

  reclaim(minGarbageShare: number, pace?: ThrottledJob['pace']): Promise<ReclaimOutcome> {
    return this.#mapErrors(this.#shared.reclaims.run(() => this.#reclaimer.run(minGarbageShare, pace)));
  }

  async #spanAllKeys(): Promise<void> {
    await this.flush();
    // A flush in progress would compact the new table away too early.
    await this.#memtableFlush;
    await this.write(BOUNDARY_DELETES);
  }

  /**
   * Releases the tables that a long-lived snapshot pinned. If they filled the disk, writes are rejected and no flush
   * would ever occur. Skipped when space is nearly exhausted, because LevelDB must be reopened after a failed flush.
   * Reads that end close together share a flush, or their many small tables would stall the writes.
   */
  async #releaseTablesAfterRead(): Promise<void> {
    const nowMs = performance.now();
    if (this.#releaseAtMs > nowMs) return;
    this.#releaseAtMs = Math.max(nowMs, this.#releaseAtMs + LONG_READ_MS);
    if (this.#releaseAtMs > nowMs) await sleep(this.#releaseAtMs - nowMs, null, { ref: false });
    if (this.#closing !== null) return;
    const { freeBytes } = await statVolume(this.#directory);
    if (freeBytes >= FLUSH_FREE_BYTES) await this.#flushMemtable([]);
  }

  close(): Promise<void> {
    this.#closing ??= this.#closeNow();
    return this.#closing;
  }

  async #closeNow(): Promise<void> {
    this.#shared.writeBuffers.release(this);
    await this.#lastWrite.catch(() => undefined);
    await this.#lock.write(() => this.#db.close());
  }

  #closeView(view: LevelView): Promise<void> {
    const closed = view.close();
    if (!view.isOpen) this.#views.delete(view);
    return closed;
  }

  /**
   * No native snapshot may be open during a write (see level-range.ts): compaction can start before the event loop sees
   * the write complete.
   */
  async #write(writeBatch: () => Promise<void>): Promise<void> {
    for (const view of this.#views) view.releaseSnapshot();
    const before = new LevelView(this.#db);
    before.releaseSnapshot();
    this.#beforeWrite = before;
    try {
      await this.#mapErrors(writeBatch());
      this.#writesDone++;
    } finally {
      this.#beforeWrite = null;
      for (const run of this.#afterWrite.splice(0)) run();
      void this.#closeView(before);
    }
  }

  async #flushNow(): Promise<void> {
    const covered = this.#writesDone;
    // Opening a database flushes its logs, so without new writes there is nothing to flush.
    if (covered === this.#writesFlushed) return;
    // Written no earlier, because its table would overlap every table of a Raft snapshot being received and force
    // compactions.
    if (!this.#hasSentinel) await this.write(PUT_SENTINEL);
    this.#hasSentinel = true;
    const logs = await this.#logs();
    for (let attempt = 1, isDone = await this.#flushMemtable(logs); !isDone; attempt++) {
      // Under load LevelDB can absorb the flush request into a delayed write. Retry with writes paused.
      await this.#enqueue(async () => void (await this.#flushMemtable(logs)));
      const remaining = await this.#firstRemaining(logs);
      isDone = remaining === undefined;
      const error = remaining === undefined ? null : await this.#flushError(remaining);
      // Without a cause, the disk may have been full only for a moment.
      if (error !== null && (error.cause !== undefined || attempt === FLUSH_ATTEMPTS)) throw error;
    }
    this.#writesFlushed = covered;
    this.#reclaimer.flushed();
    // The flush has succeeded either way. A checkpoint reports a MANIFEST that stays unreadable.
    this.#recentManifest = await readdir(this.#directory)
      .then((names) => readManifest(this.#directory, names, this.#recentManifest))
      .catch(() => this.#recentManifest);
  }

  /**
   * Flushes the memtable, and returns false if any of `logs` still exists afterwards. Polls for their deletion, because
   * `compactRange` can wait much longer on the compaction thread that all engines share.
   */
  async #flushMemtable(logs: readonly string[]): Promise<boolean> {
    const call = (): Promise<void> => {
      this.#shared.writeBuffers.release(this);
      return this.#db.compactRange(UNUSED_KEY, UNUSED_KEY);
    };
    for (;;) {
      const isNew = this.#memtableFlush === null;
      this.#memtableFlush ??= this.#shared.flushCalls.run(call).finally(() => {
        this.#memtableFlush = null;
      });
      const finished = this.#memtableFlush.then(() => true);
      for (let isFinished = false; !isFinished;) {
        isFinished = await Promise.race([finished, sleep(POLL_MS, false)]);
        if ((await this.#firstRemaining(logs)) === undefined) return true;
      }
      if (isNew) return false;
    }
  }

  async #firstRemaining(logs: readonly string[]): Promise<string | undefined> {
    const present = new Set(await this.#logs());
    return logs.find((name) => present.has(name));
  }

  /**
   * Finds the cause of a failed flush. LevelDB returns its background error on the next write, but forgets that it
   * could not create a file.
   */
  async #flushError(log: string): Promise<Error> {
    const probe = join(this.#directory, 'PROBE');
    const cause = await this.write(BOUNDARY_DELETES)
      .then(() => writeFile(probe, '\n').finally(() => rm(probe, { force: true })))
      .catch((error: unknown) => error);
    if (cause instanceof EngineCorruptError) return cause;
    return new Error(`engine ${this.#name}: LevelDB could not flush ${log}`, { cause });
  }

  async #logs(): Promise<string[]> {
    return (await readdir(this.#directory)).filter((name) => logNumber(name) !== null);
  }

  #mapErrors<T>(work: Promise<T>): Promise<T> {
    return work.catch((error: unknown) => {
      throw this.#mapError(error);
    });
  }

  #mapError(error: unknown): unknown {
    const mapped = mapCorruption(this.#name, error);
    if (mapped instanceof EngineCorruptError || isFileFault(error)) markSuspect(this.#directory);
    return mapped;
  }

  #closedError(): Error {
    return new Error(`engine ${this.#name} is closed`);
  }
}
