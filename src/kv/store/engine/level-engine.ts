/**
 * One LevelDB behind the port of applied state. The only file that loads the binding.
 *
 * What LevelDB can't decode says something about the files of this engine only: that is told as damage, by whatever call.
 *
 * Two things the binding does not give by itself. Order: its batches run on a pool of threads and may overtake each
 * other, so one is in flight at a time. And the truth about a flush: `compactRange` reports no error, so a flush counts
 * only when LevelDB has let go of every log that was there before it, which it does after syncing tables and MANIFEST.
 */
import { readdir, stat, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Level } from 'level';
import type { EngineOp, EngineRange, EngineRow, EngineSnapshot, StateEngine } from '../../../raft/index.js';
import { compactAndYield } from './compaction-backlog.js';
import { compactionBoundaries } from './compaction-ranges.js';
import { EngineCorruptError, mapCorruption } from './errors.js';
import { type Db, LevelView, readRange, SENTINEL_KEY } from './level-range.js';
import { logNumber } from './recovery/log-repair.js';
import type { SerialQueue } from './serial-queue.js';

type NativeBatch = ReturnType<typeof newBatch>;

/** Below every key in use, so that compacting this "range" compacts no table and only writes the memtable out. */
const UNUSED_KEY = Buffer.alloc(0);
/** Deletions below and above every key in use. */
const BOUNDARY_DELETES: readonly EngineOp[] = [
  { key: UNUSED_KEY, value: null },
  { key: Buffer.alloc(16, 0xff), value: null },
];
const PUT_SENTINEL: readonly EngineOp[] = [{ key: SENTINEL_KEY, value: Buffer.alloc(0) }];
const POLL_MS = 100;
const RELEASE_ATTEMPTS = 10;
const RELEASE_DELAY_MS = 200;
/** Who has read an earlier state for so long may have kept many tables that were replaced meanwhile. */
const LONG_READ_MS = 10_000;
/** For a table and a new log. */
const FLUSH_FREE_BYTES = 16 * 1024 * 1024;
const NO_SYNC = { sync: false };
/** Many rows at once are asked for by copies and purges, each once and from all over the tables: their blocks would push out those of clients. */
const BYPASS_CACHE = { fillCache: false };

export interface LevelEngineOptions {
  /** Cache of uncompressed blocks. */
  readonly cacheBytes: number;
  /** Size of the memtable; up to two of them are in memory. */
  readonly writeBufferBytes: number;
}

export interface LevelEngineQueues {
  readonly flushes: SerialQueue;
  readonly reclaims: SerialQueue;
}

const newBatch = (db: Db) => db.batch();

export class LevelEngine implements StateEngine {
  readonly #name: string;
  readonly #directory: string;
  readonly #db: Db;
  readonly #queues: LevelEngineQueues;
  readonly #onClosed: () => void;
  /** The end of the chain of writes. Rejected once a write has failed: then every later write fails with the same error. */
  #lastWrite: Promise<void> = Promise.resolve();
  #hasSentinel = false;
  /** What an earlier flush has asked for may still be under way. */
  #memtableFlush: Promise<void> | null = null;
  #writesWaiting = 0;
  #writesDone = 0;
  #writesFlushed = 0;
  /** While a write is in flight: the state before it. */
  #beforeWrite: LevelView | null = null;
  /** Settles when nothing is being written, but for what is written next. */
  #commit: Promise<unknown> = Promise.resolve();
  readonly #views = new Set<LevelView>();
  /** The binding has a snapshot open for each of them. */
  readonly #lookups = new Set<Promise<unknown>>();
  #closing: Promise<void> | null = null;

  private constructor(name: string, directory: string, db: Db, queues: LevelEngineQueues, onClosed: () => void) {
    this.#name = name;
    this.#directory = directory;
    this.#db = db;
    this.#queues = queues;
    this.#onClosed = onClosed;
  }

  /** The files must have been repaired and checked before. */
  static async open(
    name: string,
    directory: string,
    options: LevelEngineOptions,
    queues: LevelEngineQueues,
    onClosed: () => void,
  ): Promise<LevelEngine> {
    const db = new Level<Uint8Array, Buffer>(directory, {
      keyEncoding: 'buffer',
      valueEncoding: 'buffer',
      cacheSize: options.cacheBytes,
      writeBufferSize: options.writeBufferBytes,
    }) as Db;
    await db.open();
    return new LevelEngine(name, directory, db, queues, onClosed);
  }

  get(key: Uint8Array): Buffer | undefined {
    try {
      return this.#db.getSync(key);
    } catch (error) {
      throw mapCorruption(this.#name, error);
    }
  }

  getMany(keys: readonly Uint8Array[]): Promise<(Buffer | undefined)[]> {
    const lookup = this.#mapErrors(this.#commit.then(() => this.#db.getMany(keys as Uint8Array[], BYPASS_CACHE)));
    this.#lookups.add(lookup);
    const ended = (): boolean => this.#lookups.delete(lookup);
    lookup.then(ended, ended);
    return lookup;
  }

  write(ops: readonly EngineOp[]): Promise<void> {
    if (this.#closing !== null) return Promise.reject(this.#closedError());
    const batch = this.#encode(ops);
    return this.#enqueue(() => this.#begin(batch));
  }

  /** One after the other; none after one that has failed. */
  #enqueue(work: () => Promise<void>): Promise<void> {
    const done = this.#writesWaiting++ === 0 ? work() : this.#lastWrite.then(work);
    this.#lastWrite = done.then(() => {
      this.#writesWaiting--;
    });
    return this.#lastWrite;
  }

  flush(): Promise<void> {
    return this.#queues.flushes.run(() => this.#flushNow());
  }

  snapshot(): EngineSnapshot {
    if (this.#closing !== null) throw this.#closedError();
    const view = this.#beforeWrite?.share() ?? new LevelView(this.#db);
    this.#views.add(view);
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
        await this.#closeView(view);
        if (performance.now() - sinceMs >= LONG_READ_MS) this.#releaseTablesAfterRead().catch(() => undefined);
      },
    };
  }

  range(range: EngineRange): Promise<EngineRow[]> {
    return this.#mapErrors(readRange(this.#db, range, null));
  }

  /** Who reads an earlier state holds on to its tables: until that has ended nothing goes, and all would be on the disk twice. */
  async reclaim(gte: Uint8Array, lt: Uint8Array): Promise<void> {
    const reading = [...this.#views];
    while (this.#closing === null && reading.some((view) => this.#views.has(view))) await sleep(RELEASE_DELAY_MS);
    return this.#queues.reclaims.run(() => this.#reclaimNow(gte, lt));
  }

  /**
   * LevelDB merges a table only with those of the level below, so the lowest ones stay as they are when nothing lies above
   * them, although they may hold values together with their deletions (written out of one memtable). Two deletions of
   * nothing, as far apart as can be, make a table that lies above all others.
   */
  async #reclaimNow(gte: Uint8Array, lt: Uint8Array): Promise<void> {
    await this.flush();
    // LevelDB would merge that table into the next level before it has served.
    await this.#memtableFlush;
    await this.write(BOUNDARY_DELETES);
    const before = await this.#tables();
    let from = gte;
    for (const cut of await compactionBoundaries(this.#directory)) {
      if (Buffer.compare(from, cut) >= 0 || Buffer.compare(cut, lt) >= 0) continue;
      const start = from;
      await compactAndYield(this.#db, () => this.#db.compactRange(start, cut));
      from = cut;
    }
    await this.#db.compactRange(from, lt);
    await this.#releaseTables(before);
  }

  /**
   * Tables that a read was using when they were replaced stay on disk until LevelDB writes its next one, which in a quiet
   * shard may be never: so it is made to write one, and again while a read goes on.
   */
  async #releaseTables(replaced: readonly string[]): Promise<void> {
    for (let attempt = 0; attempt < RELEASE_ATTEMPTS; attempt++) {
      const present = new Set(await this.#tables());
      if (!replaced.some((name) => present.has(name))) return;
      if (attempt > 0) await sleep(RELEASE_DELAY_MS);
      await this.write(BOUNDARY_DELETES);
      await this.flush();
    }
  }

  /**
   * The same where an earlier state has been read. If what it kept has filled the disk, clients may write nothing more (F36), and LevelDB
   * would never come to its next table. On the last bytes it is left alone: what it can't write then would end the node.
   */
  async #releaseTablesAfterRead(): Promise<void> {
    const { bavail, bsize } = await statfs(this.#directory);
    if (bavail * bsize >= FLUSH_FREE_BYTES) await this.#flushMemtable([]);
  }

  async #tables(): Promise<string[]> {
    return (await readdir(this.#directory)).filter((name) => /\.(ldb|sst)$/.test(name));
  }

  async sizeBytes(): Promise<number> {
    let sum = 0;
    for (const name of await readdir(this.#directory)) {
      // A compaction may remove a table at any moment.
      sum += await stat(join(this.#directory, name)).then(
        (file) => file.size,
        () => 0,
      );
    }
    return sum;
  }

  close(): Promise<void> {
    this.#closing ??= this.#closeNow();
    return this.#closing;
  }

  async #closeNow(): Promise<void> {
    await Promise.allSettled([this.#lastWrite, ...this.#lookups]);
    await this.#db.close();
    this.#onClosed();
  }

  /** Copies the operations, so the caller may reuse its buffers at once. */
  #encode(ops: readonly EngineOp[]): NativeBatch {
    const batch = newBatch(this.#db);
    for (let i = 0; i < ops.length; i++) {
      const { key, value } = ops[i]!;
      if (value === null) batch.del(key);
      else batch.put(key, value as Buffer);
    }
    return batch;
  }

  #closeView(view: LevelView): Promise<void> {
    const closed = view.close();
    if (!view.isOpen) this.#views.delete(view);
    return closed;
  }

  #begin(batch: NativeBatch): Promise<void> {
    const done = this.#write(batch);
    this.#commit = done.catch(() => undefined);
    return done;
  }

  /**
   * No snapshot must be older than what LevelDB merges (level-range.ts). It may begin with that as soon as it has the rows, long before the event
   * loop hears of it: so none is open meanwhile. Lookups wait for their turn, and have it before the next write.
   */
  async #write(batch: NativeBatch): Promise<void> {
    if (this.#lookups.size > 0) await Promise.allSettled(this.#lookups);
    for (const view of this.#views) view.releaseSnapshot();
    const before = new LevelView(this.#db);
    before.releaseSnapshot();
    this.#beforeWrite = before;
    try {
      await this.#mapErrors(batch.write(NO_SYNC));
      this.#writesDone++;
    } finally {
      this.#beforeWrite = null;
      void this.#closeView(before);
    }
  }

  async #flushNow(): Promise<void> {
    const covered = this.#writesDone;
    // Opening a database writes its logs out, so an engine without new writes has nothing in memory only.
    if (covered === this.#writesFlushed) return;
    // Not sooner: of a state that is received in order, each table would overlap with the one that has this row, and be merged.
    if (!this.#hasSentinel) await this.write(PUT_SENTINEL);
    this.#hasSentinel = true;
    const logs = await this.#logs();
    if (!(await this.#flushMemtable(logs))) {
      // Under load LevelDB has each write wait for a moment, and takes what is asked for meanwhile for a part of it.
      await this.#enqueue(async () => void (await this.#flushMemtable(logs)));
      const remaining = await this.#firstRemaining(logs);
      if (remaining !== undefined) throw await this.#flushError(remaining);
    }
    this.#writesFlushed = covered;
  }

  /**
   * LevelDB may be at work with it long after the logs are gone, as it merges tables of all engines one after the other. False: it is through, and
   * some are left.
   */
  async #flushMemtable(logs: readonly string[]): Promise<boolean> {
    for (;;) {
      const isNew = this.#memtableFlush === null;
      this.#memtableFlush ??= this.#db.compactRange(UNUSED_KEY, UNUSED_KEY).finally(() => {
        this.#memtableFlush = null;
      });
      const finished = this.#memtableFlush.then(() => true);
      for (let isFinished = false; !isFinished; ) {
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

  /** What keeps LevelDB from writing a table, or from merging some, also fails every later write, and says there what it is. */
  async #flushError(log: string): Promise<Error> {
    const cause = await this.write(BOUNDARY_DELETES).catch((error: unknown) => error);
    if (cause instanceof EngineCorruptError) return cause;
    return new Error(`engine ${this.#name}: LevelDB could not write out ${log}`, { cause });
  }

  async #logs(): Promise<string[]> {
    return (await readdir(this.#directory)).filter((name) => logNumber(name) !== null);
  }

  #mapErrors<T>(work: Promise<T>): Promise<T> {
    return work.catch((error: unknown) => {
      throw mapCorruption(this.#name, error);
    });
  }

  #closedError(): Error {
    return new Error(`engine ${this.#name} is closed`);
  }
}
