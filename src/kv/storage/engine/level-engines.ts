/**
 * Manages a directory with one LevelDB database per replica. Before opening one, it verifies the tables' checksums and
 * truncates the logs to a prefix of the writes.
 *
 * A database is renamed before it is deleted, so a crash cannot leave a partial one. The trash directory is created in
 * advance, because a full disk may have no block for another directory entry.
 */
import { mkdir, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join, sep } from 'node:path';
import { freeBuffer, isDiskFull, type StateEngine, type StateEngines } from '../../../raft/index.js';
import { compressionRatio } from './compression-ratio.js';
import { EngineCorruptError, LevelFileError, mapCorruption } from './errors.js';
import { disableInfoLog } from './level-binding.js';
import { LevelEngine, type LevelEngineOptions } from './level-engine.js';
import { SMALL_BUFFER_BYTES, WriteBuffers } from './level-write-buffers.js';
import { syncPath } from './recovery/file-sync.js';
import { type LogRepair, repairLevelLogs } from './recovery/log-repair.js';
import { readManifest } from './recovery/manifest.js';
import { rewriteLargeManifest } from './recovery/manifest-rewrite.js';
import { checkTables } from './recovery/table-check.js';
import { SerialQueue } from './serial-queue.js';

const NAME = /^[a-z0-9-]+$/;
/**
 * Each flush waits for LevelDB's shared compaction thread, so flushing engines serially would take minutes under load
 * while Raft logs grow in memory.
 */
const CONCURRENT_FLUSHES = 8;
/** Half of a node's thread pool, so that reads and writes always find a thread. */
const FLUSH_THREADS = 16;
const TRASH = '.trash';
/** A text file in the database's directory, which LevelDB ignores. */
const STOP_NOTE = 'STOPPED';
const CACHE_BYTES = 256 * 1024;

export interface LevelEnginesOptions extends Partial<LevelEngineOptions> {
  /** Created if missing. The caller must hold the lock on the node's data directory. */
  readonly directory: string;
  /** The budget for all memtables, given the number of open engines. Unlimited by default. */
  readonly memtableBytes?: (engines: number) => number;
  /** Whether to verify all tables when an engine is opened. True by default. */
  readonly checkTables?: boolean;
  /** Called when recovery truncates or removes a log. */
  readonly repaired?: (engine: string, repair: LogRepair) => void;
}

class LevelEngines implements StateEngines {
  readonly #options: LevelEnginesOptions;
  readonly #writeBuffers: WriteBuffers;
  readonly #flushes = Array.from({ length: CONCURRENT_FLUSHES }, () => new SerialQueue());
  readonly #reclaims = new SerialQueue();
  readonly #flushCalls = Array.from({ length: FLUSH_THREADS }, () => new SerialQueue());
  readonly #sizes: LevelEngineOptions;
  /** Null while an engine is opening. */
  readonly #open = new Map<string, LevelEngine | null>();
  #opened = 0;
  #trash = 0;

  constructor(options: LevelEnginesOptions) {
    const { cacheBytes = CACHE_BYTES, writeBufferBytes = SMALL_BUFFER_BYTES, memtableBytes } = options;
    this.#sizes = { cacheBytes, writeBufferBytes };
    this.#options = options;
    this.#writeBuffers = new WriteBuffers(writeBufferBytes, () => memtableBytes?.(this.#open.size) ?? Infinity);
  }

  /** Rejects with `EngineCorruptError` if the files are corrupt, and with other errors if they cannot be read. */
  open(name: string): Promise<StateEngine> {
    return this.#openAfter(name, (directory) => this.#recover(name, directory));
  }

  /** Does not verify the tables: the source is already serving from them, and it would take time for every byte. */
  async checkpoint(source: StateEngine, name: string): Promise<StateEngine> {
    await (source as LevelEngine).checkpoint(this.#path(name));
    return this.#openAfter(name);
  }

  async #openAfter(name: string, recover?: (directory: string) => Promise<void>): Promise<StateEngine> {
    const directory = this.#path(name);
    if (this.#open.has(name)) throw new Error(`engine ${name} is already open`);
    this.#open.set(name, null);
    try {
      await mkdir(directory, { recursive: true });
      await recover?.(directory);
      disableInfoLog(directory);
      const number = this.#opened++;
      const shared = {
        flushes: this.#flushes[number % CONCURRENT_FLUSHES]!,
        flushCalls: this.#flushCalls[number % FLUSH_THREADS]!,
        reclaims: this.#reclaims,
        writeBuffers: this.#writeBuffers,
      };
      const engine = await LevelEngine.open(name, directory, this.#sizes, shared, () => this.#open.delete(name));
      this.#open.set(name, engine);
      return await this.#syncAfterOpen(engine, directory);
    } catch (error) {
      this.#open.delete(name);
      throw asOpenError(name, error);
    }
  }

  /** Sums the numbers of the table files. A flush or a compaction creates one for every few megabytes. */
  async activity(): Promise<number> {
    let sum = 0;
    for (const name of [...this.#open.keys()]) {
      const files = await readdir(this.#path(name)).catch(() => []);
      for (const file of files) if (file.endsWith('.ldb')) sum += Number.parseInt(file, 10);
    }
    return sum;
  }

  /** Samples the tables of all open engines. */
  compressionRatio(): Promise<number> {
    return compressionRatio([...this.#open.values()].flatMap((engine) => engine?.tables() ?? []));
  }

  /** At open, LevelDB replaces CURRENT and deletes the old MANIFEST without syncing the directory. */
  async #syncAfterOpen(engine: LevelEngine, directory: string): Promise<LevelEngine> {
    try {
      await Promise.all([syncPath(directory), syncPath(this.#options.directory)]);
      return engine;
    } catch (error) {
      // Otherwise the lock and file handles would leak.
      await engine.close();
      throw error;
    }
  }

  async writeStopNote(name: string, note: string): Promise<void> {
    const file = join(this.#path(name), STOP_NOTE);
    await writeFile(`${file}.new`, `${note}\n`);
    await syncPath(`${file}.new`);
    await rename(`${file}.new`, file);
    await syncPath(this.#path(name));
  }

  async readStopNote(name: string): Promise<string | null> {
    try {
      return (await readFile(join(this.#path(name), STOP_NOTE), 'utf8')).trimEnd();
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
      throw error;
    }
  }

  async remove(name: string): Promise<void> {
    const directory = this.#path(name);
    if (this.#open.has(name)) throw new Error(`engine ${name} is open, it cannot be removed`);
    const trashRoot = join(this.#options.directory, TRASH);
    const trash = `${trashRoot}${(await this.#makeTrash()) ? sep : '-'}${name}-${this.#trash++}`;
    await rm(trash, { recursive: true, force: true });
    try {
      await rename(directory, trash);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return;
      throw error;
    }
    await syncPath(this.#options.directory);
    await rm(trash, { recursive: true, force: true });
  }

  async list(): Promise<string[]> {
    const entries = await readdir(this.#options.directory, { withFileTypes: true });
    return entries
      .filter((entry) => entry.isDirectory() && NAME.test(entry.name))
      .map((entry) => entry.name)
      .sort();
  }

  async emptyTrash(): Promise<void> {
    const { directory } = this.#options;
    const trash = join(directory, TRASH);
    // `remove` uses these names when it cannot create the trash directory.
    const siblings = (await readdir(directory)).filter((name) => name.startsWith(`${TRASH}-`));
    for (const name of siblings) await rm(join(directory, name), { recursive: true, force: true });
    if (!(await this.#makeTrash())) return;
    for (const name of await readdir(trash)) await rm(join(trash, name), { recursive: true, force: true });
  }

  /**
   * Ensures that the trash directory exists. Returns false if the disk is too full to create it. Avoids `recursive`,
   * which reports a full disk as ENOENT.
   */
  async #makeTrash(): Promise<boolean> {
    try {
      await mkdir(join(this.#options.directory, TRASH));
    } catch (error) {
      if (isDiskFull(error)) return false;
      if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
    }
    return true;
  }

  async #recover(name: string, directory: string): Promise<void> {
    const names = await readdir(directory);
    const manifest = await readManifest(directory, names);
    if (manifest === null) return;
    if (this.#options.checkTables ?? true) await checkTables(directory, names, manifest);
    const repair = await repairLevelLogs(directory, names, manifest);
    await rewriteLargeManifest(directory, manifest);
    if (repair.cut !== null || repair.removed.length > 0) this.#options.repaired?.(name, repair);
  }

  #path(name: string): string {
    if (!NAME.test(name)) throw new Error(`invalid engine name ${JSON.stringify(name)}: a-z, 0-9 and - are allowed`);
    return join(this.#options.directory, name);
  }
}

/** Unwraps LevelDB's error from the binding's generic "not open" error. */
function asOpenError(name: string, error: unknown): unknown {
  if (error instanceof LevelFileError) return new EngineCorruptError(name, error.message, { cause: error });
  const cause = error instanceof Error ? error.cause : undefined;
  if (!(cause instanceof Error)) return error;
  const mapped = mapCorruption(name, cause);
  if (mapped !== cause) return mapped;
  return new Error(`engine ${name} could not be opened: ${cause.message}`, { cause });
}

/** Opens the directory, not the engines in it. */
export async function openLevelEngines(options: LevelEnginesOptions): Promise<LevelEngines> {
  // When a thread first frees a buffer, V8 discards all optimised code that uses typed arrays. On a new node, that
  // would otherwise happen under load, in the first checkpoint.
  freeBuffer(Buffer.alloc(1));
  await mkdir(options.directory, { recursive: true });
  const engines = new LevelEngines(options);
  await engines.emptyTrash();
  return engines;
}
