/**
 * Manages a directory with one LevelDB database per replica. Before opening one, it checks the tables and
 * truncates the logs to a prefix of the writes.
 *
 * A database is renamed before it is deleted, so a crash cannot leave a partial one. The trash directory is created in
 * advance, because a full disk may have no block for another directory entry.
 */
import { randomUUID } from 'node:crypto';
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { basename, join, sep } from 'node:path';
import { renamePath, statVolume, syncDirectory, syncFile } from '../../../file-system.ts';
import { Mutex } from '../../../mutex.ts';
import {
  type FileExport,
  type FileImport,
  isDiskFull,
  type StateEngine,
  type StateEngines,
  spaceOf,
  spareBytes,
} from '../../../raft/index.ts';
import { compressionRatio, type TableFile } from './compression-ratio.ts';
import { EngineCorruptError, LevelFileError, mapCorruption } from './errors.ts';
import { FullDiskEngine } from './full-disk-engine.ts';
import { disableInfoLog } from './level-binding.ts';
import { levelBuild } from './level-build.ts';
import { bytesOfFiles, LevelEngine, type LevelEngineOptions } from './level-engine.ts';
import { LevelReader, listFiles } from './level-reader.ts';
import { maxOpenFilesFor, SMALL_BUFFER_BYTES } from './level-tuning.ts';
import { WriteBuffers } from './level-write-buffers.ts';
import { logNumber, repairLevelLogs } from './recovery/log-repair.ts';
import { type LevelManifest, readManifest } from './recovery/manifest.ts';
import { rewriteLargeManifest } from './recovery/manifest-rewrite.ts';
import { checkTables, SUSPECT } from './recovery/table-check.ts';
import { ChunkWriter, readChunks, TableChecker } from './transfer/index.ts';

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
/** Rows that all engines together keep in memory while the disk is full. Further writes wait. */
const MAX_BUFFERED_BYTES = 32 * 1024 * 1024;
/** Opening a database writes its logs as a table, and a few small files. */
const OPEN_EXTRA_BYTES = 256 * 1024;
/** An engine that receives a snapshot is deleted as soon as it is full, which health checks must not miss. */
const FULL_AT_LEAST_MS = 1_000;

/** What to check of each table before a database is opened. */
type TableChecks = 'nothing' | 'sizes' | 'blocks';

type EngineSizes = Omit<LevelEngineOptions, 'maxOpenFiles'>;

export interface LevelEnginesOptions extends Partial<EngineSizes> {
  /** Created if missing. The caller must hold the lock on the node's data directory. */
  readonly directory: string;
  /** The budget for all memtables, given the number of open engines. Unlimited by default. */
  readonly memtableBytes?: (engines: number) => number;
  /** The budget for the indexes and filters of all open tables. Unlimited by default. */
  readonly indexBytes?: number;
  /** Called when an engine runs out of disk space. */
  readonly onFull?: () => void;
  /** The script of the thread that checks transferred tables. Default: the one for a shard's rows. */
  readonly workerUrl?: URL;
}

class LevelEngines implements StateEngines {
  readonly #options: LevelEnginesOptions;
  readonly #writeBuffers: WriteBuffers;
  readonly #flushes = Array.from({ length: CONCURRENT_FLUSHES }, () => new Mutex());
  readonly #reclaims = new Mutex();
  readonly #flushCalls = Array.from({ length: FLUSH_THREADS }, () => new Mutex());
  readonly #sizes: EngineSizes;
  /** Null while an engine is opening. */
  readonly #open = new Map<string, FullDiskEngine | null>();
  readonly #checker: TableChecker;
  /** Oldest first. */
  readonly #imports = new Set<ChunkWriter>();
  #fullUntilMs = 0;
  #opened = 0;
  #trash = 0;

  constructor(options: LevelEnginesOptions) {
    const { cacheBytes = CACHE_BYTES, writeBufferBytes = SMALL_BUFFER_BYTES, memtableBytes } = options;
    this.#sizes = { cacheBytes, writeBufferBytes };
    this.#options = options;
    this.#checker = new TableChecker(options.workerUrl ?? new URL('../store/table-check-worker.ts', import.meta.url));
    this.#writeBuffers = new WriteBuffers(writeBufferBytes, () => memtableBytes?.(this.#open.size) ?? Infinity);
  }

  get full(): boolean {
    for (const engine of this.#open.values()) if (engine?.full) return true;
    return this.#fullUntilMs > 0 && performance.now() < this.#fullUntilMs;
  }

  get retainsTooMuch(): boolean {
    return this.#writeBuffers.retainsTooMuch;
  }

  /** Rejects with `EngineCorruptError` if the files are corrupt, and with other errors if they cannot be read. */
  open(name: string): Promise<StateEngine> {
    // The patched build verifies each block when it reads it, so a restart need not read the data.
    return this.#register(name, () => this.#openOrRead(name, levelBuild().name === 'patched' ? 'sizes' : 'blocks'));
  }

  /** Does not verify the tables: the source is already serving from them, and it would take time for every byte. */
  async checkpoint(source: StateEngine, name: string): Promise<StateEngine> {
    await (source as FullDiskEngine).checkpoint(this.#path(name));
    return this.#register(name, () => this.#openLevel(name));
  }

  /** The checkpoint is created in the trash directory, which every start empties. */
  async exportFiles(source: StateEngine, key: Uint8Array): Promise<FileExport> {
    // Writes pause while the log is copied, and the receiver has to write it twice, so it should be short.
    await source.flush();
    await this.#makeTrash();
    const directory = join(this.#options.directory, TRASH, `export-${randomUUID()}`);
    const remove = (): Promise<void> => rm(directory, { recursive: true, force: true });
    let row: Buffer | undefined;
    try {
      const files = await (source as FullDiskEngine).checkpoint(directory, () => {
        row = source.get(key);
      });
      const chunks = readChunks(files);
      return {
        totalBytes: files.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0),
        row,
        read: async () => (await chunks.next()).value ?? null,
        close: () => chunks.return().then(remove, remove),
      };
    } catch (error) {
      await remove();
      throw error;
    }
  }

  async importFiles(name: string, totalBytes: number): Promise<FileImport> {
    const directory = this.#path(name);
    await mkdir(directory);
    const checkSpace = (): Promise<void> => this.#checkSpaceFor(writer);
    const writer = new ChunkWriter({ directory, totalBytes, checker: this.#checker, checkSpace });
    this.#imports.add(writer);
    return {
      write: (chunk) => writer.write(chunk),
      finish: async () => {
        this.#imports.delete(writer);
        await writer.finish();
        return this.#register(name, () => this.#repair(name, 'sizes').then(() => this.#openLevel(name)));
      },
      abort: () => {
        this.#imports.delete(writer);
        return writer.close();
      },
    };
  }

  /** Rejects unless the rest of this import and of all earlier ones fits, so that files never fill the disk. */
  async #checkSpaceFor(writer: ChunkWriter): Promise<void> {
    let missingBytes = -spareBytes(spaceOf(await statVolume(this.#options.directory)));
    for (const each of this.#imports) {
      missingBytes += each.remainingBytes;
      if (each === writer) break;
    }
    if (missingBytes > 0)
      throw new Error(`the receiver needs ${Math.ceil(missingBytes / 2 ** 20)} MiB more disk space`);
  }

  checkFile(source: StateEngine, file: string): Promise<void> {
    return (source as FullDiskEngine).checkTables(async (table) => {
      if (basename(table.path) === file) await this.#checker.check(table);
    });
  }

  async #register(name: string, open: () => Promise<LevelEngine | LevelReader>): Promise<StateEngine> {
    const directory = this.#path(name);
    if (this.#open.has(name)) throw new Error(`engine ${name} is already open`);
    this.#open.set(name, null);
    const rethrow = (error: unknown) => Promise.reject(asOpenError(name, error));
    try {
      const engine = new FullDiskEngine(await open(), {
        name,
        reopen: () => this.#openOrRead(name, 'nothing').catch(rethrow),
        read: () =>
          this.#repair(name, 'nothing')
            .then(() => LevelReader.open(name, directory))
            .catch(rethrow),
        // If the files cannot be examined, the attempt reports why.
        hasSpaceFor: (bytes) => this.#canReopen(directory, bytes).catch(() => true),
        sizeBytes: (tables) => directoryBytes(directory, tables),
        mayBuffer: () => this.#engines().reduce((sum, each) => sum + each.bufferedBytes, 0) < MAX_BUFFERED_BYTES,
        onFull: () => {
          this.#fullUntilMs = performance.now() + FULL_AT_LEAST_MS;
          this.#options.onFull?.();
        },
        onClosed: () => this.#open.delete(name),
      });
      this.#open.set(name, engine);
      return engine;
    } catch (error) {
      this.#open.delete(name);
      throw asOpenError(name, error);
    }
  }

  #engines(): FullDiskEngine[] {
    return [...this.#open.values()].filter((engine) => engine !== null);
  }

  async #openOrRead(name: string, checks: TableChecks): Promise<LevelEngine | LevelReader> {
    const directory = this.#path(name);
    const manifest = await this.#repair(name, checks);
    try {
      await makeDirectory(directory);
      if (manifest !== null) await rewriteLargeManifest(directory, manifest);
      return await this.#openLevel(name);
    } catch (error) {
      if (!isDiskFull(error)) throw error;
      await this.#repair(name, 'nothing');
      return LevelReader.open(name, directory);
    }
  }

  async #openLevel(name: string): Promise<LevelEngine> {
    const directory = this.#path(name);
    disableInfoLog(directory);
    const number = this.#opened++;
    const shared = {
      flushes: this.#flushes[number % CONCURRENT_FLUSHES]!,
      flushCalls: this.#flushCalls[number % FLUSH_THREADS]!,
      reclaims: this.#reclaims,
      writeBuffers: this.#writeBuffers,
    };
    // At startup, most of the node's engines are not open yet.
    const engines = (await this.list()).length;
    const maxOpenFiles = maxOpenFilesFor(this.#options.indexBytes ?? Infinity, engines);
    const engine = await LevelEngine.open(name, directory, { ...this.#sizes, maxOpenFiles }, shared);
    return this.#syncAfterOpen(engine, directory);
  }

  async #canReopen(directory: string, bytes: number): Promise<boolean> {
    const names = await listFiles(directory);
    const logs = names.filter((file) => logNumber(file) !== null);
    const neededBytes = bytes + (await bytesOfFiles(directory, logs)) + OPEN_EXTRA_BYTES;
    const { freeBytes } = spaceOf(await statVolume(this.#options.directory));
    if (freeBytes >= neededBytes) return true;
    const manifest = await readManifest(directory, names);
    return manifest !== null && freeBytes + (await bytesOfFiles(directory, deadTables(names, manifest))) >= neededBytes;
  }

  /** The size of all open engines on disk. */
  async sizeBytes(): Promise<number> {
    let sum = 0;
    for (const engine of this.#engines()) sum += await engine.sizeBytes();
    return sum;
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
    return compressionRatio(this.#engines().flatMap((engine) => engine.tables()));
  }

  /** At open, LevelDB replaces CURRENT and deletes the old MANIFEST without syncing the directory. */
  async #syncAfterOpen(engine: LevelEngine, directory: string): Promise<LevelEngine> {
    try {
      await Promise.all([syncDirectory(directory), syncDirectory(this.#options.directory)]);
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
    await syncFile(`${file}.new`);
    await renamePath(`${file}.new`, file);
    await syncDirectory(this.#path(name));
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
      await renamePath(directory, trash);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return;
      throw error;
    }
    await syncDirectory(this.#options.directory);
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

  /** Ensures that the trash directory exists. Returns false if the disk is too full to create it. */
  async #makeTrash(): Promise<boolean> {
    try {
      await makeDirectory(join(this.#options.directory, TRASH));
      return true;
    } catch (error) {
      if (isDiskFull(error)) return false;
      throw error;
    }
  }

  /** Needs no free space. Returns null if there is no database yet. */
  async #repair(name: string, checks: TableChecks): Promise<LevelManifest | null> {
    const directory = this.#path(name);
    const names = await listFiles(directory);
    const manifest = await readManifest(directory, names);
    if (manifest === null) {
      // An interrupted creation can leave CURRENT, and LevelDB creates a database only where that file is missing.
      if (names.includes('CURRENT')) await rm(join(directory, 'CURRENT'));
      return null;
    }
    if (checks !== 'nothing') {
      const isSuspect = names.includes(SUSPECT);
      await checkTables(directory, manifest, { sizeOnly: checks === 'sizes' && !isSuspect });
      if (isSuspect) await rm(join(directory, SUSPECT));
    }
    await repairLevelLogs(directory, names, manifest);
    // LevelDB deletes these only after it has opened, for which it may need their space. After a process crash, the
    // edit that replaced them may not be durable yet.
    const dead = deadTables(names, manifest);
    if (dead.length > 0) await Promise.all([syncFile(join(directory, manifest.file)), syncDirectory(directory)]);
    for (const table of dead) await rm(join(directory, table), { force: true });
    return manifest;
  }

  #path(name: string): string {
    if (!NAME.test(name)) throw new Error(`invalid engine name ${JSON.stringify(name)}: a-z, 0-9 and - are allowed`);
    return join(this.#options.directory, name);
  }
}

/** Examines only the files that are not among `tables`. A large engine has thousands, and each call takes a turn. */
async function directoryBytes(directory: string, tables: readonly TableFile[]): Promise<number> {
  const known = new Map(tables.map(({ path, sizeBytes }) => [basename(path), sizeBytes]));
  const names = await listFiles(directory);
  const others = names.filter((name) => !known.has(name));
  return names.reduce((sum, name) => sum + (known.get(name) ?? 0), await bytesOfFiles(directory, others));
}

/** The tables that compactions have replaced or left unfinished. */
const deadTables = (names: readonly string[], { tables }: LevelManifest): string[] =>
  names.filter((name) => /^\d+\.ldb$/.test(name) && !tables.has(Number.parseInt(name, 10)));

/** Avoids `recursive`, which reports a full disk as ENOENT. */
const makeDirectory = (path: string): Promise<void> =>
  mkdir(path).catch((error: NodeJS.ErrnoException) => (error.code === 'EEXIST' ? undefined : Promise.reject(error)));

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
  new ArrayBuffer(1).transfer(0);
  await mkdir(options.directory, { recursive: true });
  const engines = new LevelEngines(options);
  await engines.emptyTrash();
  return engines;
}
