/**
 * Keeps a LevelDB engine usable on a full disk. After LevelDB has run out of space, it rejects all writes until it is
 * reopened, and opening it needs space too.
 *
 * Writes then go to memory, and reads combine them with the failed database, or with a `LevelReader` while that is
 * closed. This is safe because no write counts as durable before a flush, and flushes fail meanwhile. Once there is
 * space, the database is reopened and receives the rows from memory.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { Mutex } from '../../../mutex.ts';
import {
  type EngineOp,
  type EngineRange,
  type EngineRow,
  type EngineSnapshot,
  isDiskFull,
  type ReclaimOutcome,
  type SizeMark,
  type StateEngine,
  type ThrottledJob,
  type Work,
} from '../../../raft/index.ts';
import { rangeWith } from '../../../raft/sorted-rows.ts';
import type { TableFile } from './compression-ratio.ts';
import { EngineCorruptError } from './errors.ts';
import { LevelEngine } from './level-engine.ts';
import type { LevelReader } from './level-reader.ts';
import { MemoryRows } from './memory-rows.ts';
import { checkTable } from './recovery/table-check.ts';

const POLL_MS = 200;
/** A compaction that does not fit fails again after each reopening, so the pauses between them grow. */
const MAX_PAUSE_MS = 3_000;
const FAILURES_FORGOTTEN_MS = 30_000;
/** How long new reads wait while a reopening waits for the earlier ones. */
const DRAIN_MS = 100;

export interface DatabaseFiles {
  readonly name: string;
  /** Opens the closed database. Returns a reader if the disk is too full for that. */
  reopen(): Promise<LevelEngine | LevelReader>;
  /** Repairs the closed database, and deletes the output of failed compactions. */
  read(): Promise<LevelReader>;
  /** True if reopening the database and writing `bytes` to it would probably succeed. */
  hasSpaceFor(bytes: number): Promise<boolean>;
  sizeBytes(liveTables: readonly TableFile[]): Promise<number>;
  /** False while the node's engines hold too many rows in memory. */
  mayBuffer(): boolean;
  onFull(): void;
  onClosed(): void;
}

export class FullDiskEngine implements StateEngine {
  readonly #files: DatabaseFiles;
  /** Null for a moment after the failed database is closed. */
  #base: LevelEngine | LevelReader | null;
  /** The writes that the database lacks. Null unless the disk is full. */
  #buffer: MemoryRows | null = null;
  readonly #bufferedWrites = new Mutex();
  /** Settles once the writes that were passed to LevelDB have succeeded or are queued for the buffer. */
  #directWrites: Promise<unknown> = Promise.resolve();
  #queuedWrites = 0;
  /** The final operations of the last write that LevelDB confirmed, and of the write that failed after it. */
  #finalOps: EngineOp[] = [];
  /** Calls in flight and open snapshots, which need the present `#base`. */
  #users = 0;
  /** Set while the database is being reopened. Calls wait for it. */
  #reopening: Promise<void> | null = null;
  readonly #deferredSnapshots: (() => void)[] = [];
  #recovery: Promise<void> = Promise.resolve();
  #pause = { ms: 0, sinceMs: 0 };
  /** An error of a reopening other than a lack of space. */
  #failure: Error | null = null;
  #closing: Promise<void> | null = null;

  constructor(base: LevelEngine | LevelReader, files: DatabaseFiles) {
    this.#base = base;
    this.#files = files;
    if (!(base instanceof LevelEngine)) this.#startBuffering();
  }

  get full(): boolean {
    return this.#buffer !== null && this.#failure === null;
  }

  get delaysWrites(): boolean {
    return this.#level?.delaysWrites ?? false;
  }

  get bufferedBytes(): number {
    return this.#buffer?.bytes ?? 0;
  }

  /** The database, unless the disk is full. */
  get #level(): LevelEngine | null {
    return this.#buffer === null ? (this.#base as LevelEngine) : null;
  }

  isCompacting(): boolean {
    return this.#level?.isCompacting() ?? false;
  }

  get(key: Uint8Array): Buffer | undefined {
    const row = this.#buffer?.get(key);
    try {
      return row === undefined ? this.#readable().get(key) : (row.value ?? undefined);
    } catch (error) {
      // This call cannot wait for a reopening, which may delete the reader's files. The whole node then reopens.
      throw this.#reopening === null ? error : this.#fullError();
    }
  }

  getMany(keys: readonly Uint8Array[]): Promise<(Buffer | undefined)[]> {
    return this.#use((base) => {
      const buffer = this.#buffer;
      if (buffer === null) return base.getMany(keys);
      const buffered = keys.map((key) => buffer.get(key));
      const merge = (value: Buffer | undefined, i: number) => (buffered[i] ? (buffered[i].value ?? undefined) : value);
      return base.getMany(keys).then((values) => values.map(merge));
    });
  }

  range(range: EngineRange): Promise<EngineRow[]> {
    return this.#use((base) =>
      this.#buffer === null ? base.range(range) : rangeWith(this.#buffer.sorted(), (part) => base.range(part), range),
    );
  }

  snapshot(reversible = false): EngineSnapshot {
    if (this.#closing !== null) throw this.#closedError();
    if (this.#reopening === null) return this.#snapshotNow(reversible);
    // No write completes during a reopening, so a snapshot at its end has the same rows.
    const taken = new Promise<EngineSnapshot>((resolve, reject) => {
      this.#deferredSnapshots.push(() =>
        this.#failure ? reject(this.#failure) : resolve(this.#snapshotNow(reversible)),
      );
    });
    const opened = taken.catch(() => null);
    return { range: async (range) => (await taken).range(range), close: async () => (await opened)?.close() };
  }

  #snapshotNow(reversible: boolean): EngineSnapshot {
    const base = this.#readable();
    const view =
      base instanceof LevelEngine ? base.snapshot(reversible) : { range: base.range.bind(base), close: async () => {} };
    const changes = this.#buffer?.sorted();
    let isOpen = true;
    this.#users++;
    return {
      range: (range) => (changes === undefined ? view.range(range) : rangeWith(changes, view.range, range)),
      close: async () => {
        if (!isOpen) return;
        isOpen = false;
        await view.close().finally(() => this.#users--);
      },
    };
  }

  write(ops: readonly EngineOp[]): Promise<void> {
    if (this.#closing !== null) return Promise.reject(this.#closedError());
    const level = this.#level;
    if (level === null || this.#queuedWrites > 0) return this.#writeLater(ops, this.#directWrites);
    const written = this.#writeTo(level, ops);
    const result = written.catch((error: unknown) => {
      if (!isDiskFull(error)) throw error;
      this.#startBuffering();
      return this.#writeLater(ops, null);
    });
    this.#directWrites = written.catch(() => undefined);
    return result;
  }

  #writeTo(level: LevelEngine, ops: readonly EngineOp[]): Promise<void> {
    const written = level.write(ops);
    const last = ops.at(-1);
    if (last === undefined) return written;
    const copy = { key: Buffer.from(last.key), value: last.value && Buffer.from(last.value) };
    written.then(
      () => {
        this.#finalOps = [copy];
      },
      // LevelDB never receives the writes behind the first that fails.
      () => this.#finalOps.length === 1 && this.#finalOps.push(copy),
    );
    return written;
  }

  /** Keeps the order: a new write is queued only after the `earlier` ones, which LevelDB may still reject. */
  async #writeLater(ops: readonly EngineOp[], earlier: Promise<unknown> | null): Promise<void> {
    this.#queuedWrites++;
    if (earlier !== null) await earlier;
    return this.#bufferedWrites.run(() => this.#writeQueued(ops)).finally(() => this.#queuedWrites--);
  }

  async #writeQueued(ops: readonly EngineOp[]): Promise<void> {
    for (;;) {
      while (this.#reopening !== null) await this.#reopening;
      if (this.#failure !== null) throw this.#failure;
      if (this.#buffer === null) {
        const isWritten = await this.#unlessFull((level) => this.#writeTo(level, ops).then(() => true), false);
        if (isWritten) return;
      } else if (this.#buffer.bytes === 0 || this.#files.mayBuffer()) {
        // The first write never waits, so that its caller can notice `full` and give up.
        this.#buffer.write(ops);
        return;
      } else if (this.#closing !== null) throw this.#closedError();
      else await sleep(POLL_MS);
    }
  }

  flush(): Promise<void> {
    return this.#needingSpace((level) => level.flush());
  }

  sync(): Promise<void> {
    return this.#needingSpace((level) => level.sync());
  }

  /** Its failure does not affect this engine. */
  checkpoint(target: string, whilePaused?: () => void): Promise<TableFile[]> {
    const level = this.#level;
    if (level === null || this.#queuedWrites > 0) return Promise.reject(this.#fullError());
    return this.#use(() => level.checkpoint(target, whilePaused));
  }

  canFlush(): Promise<boolean> {
    return this.#unlessFull((level) => level.canFlush(), false);
  }

  reclaim(minGarbageShare: number, pace?: ThrottledJob['pace']): Promise<ReclaimOutcome> {
    return this.#unlessFull((level) => level.reclaim(minGarbageShare, pace), 'disk_full');
  }

  sizeMarks(range: Pick<EngineRange, 'gte' | 'lt'>): Promise<SizeMark[]> {
    return this.#use((base) => base.sizeMarks(range, this.#buffer === null));
  }

  checkFiles(afterRead: (work: Work) => Promise<boolean>): Promise<void> {
    return this.checkTables((table) => checkTable(table, { afterRead: (bytes) => afterRead({ rows: 0, bytes }) }));
  }

  /** Checks nothing while the disk is full. */
  async checkTables(check: (table: TableFile) => Promise<unknown>): Promise<void> {
    await this.#level?.checkTables(check);
  }

  tables(): TableFile[] {
    return this.#level?.tables() ?? [];
  }

  sizeBytes(): Promise<number> {
    return this.#files.sizeBytes(this.tables());
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    if (this.#buffer !== null) await this.#recovery;
    if (this.#base instanceof LevelEngine) await this.#base.close();
    this.#files.onClosed();
  }

  async #needingSpace(work: (level: LevelEngine) => Promise<void>): Promise<void> {
    if (!(await this.#unlessFull((level) => work(level).then(() => true), false))) {
      throw this.#failure ?? this.#fullError();
    }
  }

  /** Returns `ifFull` if the disk is full, or turns out to be. */
  async #unlessFull<T>(work: (level: LevelEngine) => Promise<T>, ifFull: T): Promise<T> {
    const level = this.#level;
    if (level === null) return ifFull;
    return this.#use(() =>
      work(level).catch((error: unknown) => {
        if (!isDiskFull(error)) throw error;
        this.#startBuffering();
        return ifFull;
      }),
    );
  }

  async #use<T>(work: (base: LevelEngine | LevelReader) => Promise<T>): Promise<T> {
    while (this.#reopening !== null) await this.#reopening;
    this.#users++;
    try {
      return await work(this.#readable());
    } finally {
      this.#users--;
    }
  }

  #readable(): LevelEngine | LevelReader {
    if (this.#base === null || this.#failure !== null) throw this.#failure ?? this.#fullError();
    return this.#base;
  }

  #startBuffering(): void {
    if (this.#buffer !== null) return;
    this.#buffer = new MemoryRows();
    this.#files.onFull();
    this.#recovery = this.#recover(this.#buffer);
  }

  async #recover(buffer: MemoryRows): Promise<void> {
    while (this.#buffer === buffer && this.#failure === null && this.#closing === null) {
      await sleep(POLL_MS);
      const waitedMs = performance.now() - this.#pause.sinceMs;
      if (waitedMs < this.#pause.ms || !(await this.#files.hasSpaceFor(buffer.bytes)) || this.#closing !== null)
        continue;
      const pauseMs = waitedMs > FAILURES_FORGOTTEN_MS ? POLL_MS : Math.min(2 * this.#pause.ms + POLL_MS, MAX_PAUSE_MS);
      this.#reopening = this.#reopen(buffer)
        .catch((error: Error) => {
          this.#failure = error;
        })
        .then(() => {
          this.#reopening = null;
          for (const take of this.#deferredSnapshots.splice(0)) take();
        });
      await this.#reopening;
      this.#pause = { ms: pauseMs, sinceMs: performance.now() };
    }
  }

  /** Gives up while a snapshot stays open: closing the database would break it, and compactions delete its files. */
  async #reopen(buffer: MemoryRows): Promise<void> {
    await this.#directWrites;
    for (let waitedMs = 0; this.#users > 0; waitedMs += 5) {
      if (waitedMs >= DRAIN_MS) return;
      await sleep(5);
    }
    await this.#closeBase();
    this.#base = await this.#files.reopen();
    const level = this.#base;
    if (!(level instanceof LevelEngine)) return;
    try {
      await this.#writeTo(level, buffer.sorted());
      this.#buffer = null;
    } catch (error) {
      if (!isDiskFull(error)) throw error;
      await this.#closeBase();
    }
  }

  async #closeBase(): Promise<void> {
    const base = this.#base;
    if (!(base instanceof LevelEngine)) return;
    this.#base = null;
    await base.close();
    const reader = await this.#files.read();
    this.#checkNoWriteLost(reader);
    this.#base = reader;
  }

  /**
   * A damaged LevelDB log is truncated like a torn one. After a restart the Raft log replays what is missing, but a running
   * replica would continue without those rows. Its writes end with the applied index, so the final operation reveals
   * the loss. The write that failed may or may not have reached the log.
   */
  #checkNoWriteLost(reader: LevelReader): void {
    if (this.#finalOps.length === 0) return;
    const stored = this.#finalOps.find(({ key, value }) => (value ? reader.get(key)?.equals(value) : !reader.get(key)));
    if (stored === undefined) throw new EngineCorruptError(this.#files.name, 'its log has lost confirmed writes');
    this.#finalOps = [stored];
  }

  #fullError(): Error {
    return Object.assign(new Error(`ENOSPC: engine ${this.#files.name} is waiting for disk space`), { code: 'ENOSPC' });
  }

  #closedError(): Error {
    return new Error(`engine ${this.#files.name} is closed`);
  }
}
