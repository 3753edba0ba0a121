/**
 * A directory of LevelDBs, one for each replica's applied state. Opening one first makes sure that its files can be
 * trusted: the logs are cut to a true prefix of the writes, tables are checked against their checksums.
 *
 * A removed engine is renamed before it is deleted: a crash halfway leaves rubbish that can't be taken for an engine. It goes to
 * a directory that is always there: one more name beside the engines may need another block, which a full disk does not have (F36).
 */
import { mkdir, readdir, rename, rm, unlink, writeFile } from 'node:fs/promises';
import { join, sep } from 'node:path';
import { isDiskFull, type StateEngine, type StateEngines } from '../../../raft/index.js';
import { EngineCorruptError, LevelFileError, mapCorruption } from './errors.js';
import { LevelEngine, type LevelEngineOptions } from './level-engine.js';
import { WriteBuffers } from './level-write-buffers.js';
import { syncDirectory } from './recovery/directory-sync.js';
import { type LogRepair, repairLevelLogs } from './recovery/log-repair.js';
import { readManifest } from './recovery/manifest.js';
import { rewriteLargeManifest } from './recovery/manifest-rewrite.js';
import { checkTables } from './recovery/table-check.js';
import { SerialQueue } from './serial-queue.js';

const NAME = /^[a-z0-9-]+$/;
/**
 * So many at a time, of different engines. All share LevelDB's one thread, and each waits there for what the others have it merge: one after the
 * other they would take minutes under load, while logs grow in memory. Each takes one of libuv's threads meanwhile.
 */
const CONCURRENT_FLUSHES = 8;
const TRASH = '.trash';
const CACHE_BYTES = 8 * 1024 * 1024;

export interface LevelEnginesOptions extends Partial<LevelEngineOptions> {
  /** Created when missing. Belongs to one process: the caller holds the lock of the node's data directory. */
  readonly directory: string;
  /** So many engines at a time have a large memtable (`largeWriteBuffersFor`), unless `writeBufferBytes` is given. None by default. */
  readonly largeWriteBuffers?: number;
  /** Reads every table once when an engine is opened and checks it. True by default. */
  readonly checkTables?: boolean;
  /** Told when an engine's logs were cut. */
  readonly repaired?: (engine: string, repair: LogRepair) => void;
}

class LevelEngines implements StateEngines {
  readonly #options: LevelEnginesOptions;
  readonly #writeBuffers: WriteBuffers;
  readonly #flushes = Array.from({ length: CONCURRENT_FLUSHES }, () => new SerialQueue());
  readonly #reclaims = new SerialQueue();
  readonly #open = new Set<string>();
  #opened = 0;
  #trash = 0;

  constructor(options: LevelEnginesOptions) {
    this.#options = options;
    this.#writeBuffers = new WriteBuffers(options.largeWriteBuffers ?? 0);
  }

  /** Rejects with EngineDamagedError when the files can't be trusted, with other errors when they could not be read. */
  async open(name: string): Promise<StateEngine> {
    const directory = this.#path(name);
    if (this.#open.has(name)) throw new Error(`engine ${name} is open already`);
    this.#open.add(name);
    try {
      await mkdir(directory, { recursive: true });
      await this.#recover(name, directory);
      await disableInfoLog(directory);
      const queues = { flushes: this.#flushes[this.#opened++ % CONCURRENT_FLUSHES]!, reclaims: this.#reclaims };
      const sizes: LevelEngineOptions = {
        cacheBytes: this.#options.cacheBytes ?? CACHE_BYTES,
        writeBufferBytes: this.#options.writeBufferBytes ?? this.#writeBuffers.acquire(name),
      };
      const engine = await LevelEngine.open(name, directory, sizes, queues, () => this.#closed(name));
      return await this.#syncAfterOpen(engine, directory);
    } catch (error) {
      this.#closed(name);
      throw asOpenError(name, error);
    }
  }

  #closed(name: string): void {
    this.#open.delete(name);
    this.#writeBuffers.release(name);
  }

  /** LevelDB renames CURRENT without syncing its directory, and deletes the MANIFEST that the old one names. */
  async #syncAfterOpen(engine: LevelEngine, directory: string): Promise<LevelEngine> {
    try {
      await syncDirectory(directory);
      await syncDirectory(this.#options.directory);
      return engine;
    } catch (error) {
      // Nobody else would: its lock and its handles would be lost to this process.
      await engine.close();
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
    // Earlier builds left it beside the engines, and so does this one on a full disk.
    const siblings = (await readdir(directory)).filter((name) => name.startsWith(`${TRASH}-`));
    for (const name of siblings) await rm(join(directory, name), { recursive: true, force: true });
    if (!(await this.#makeTrash())) return;
    for (const name of await readdir(trash)) await rm(join(trash, name), { recursive: true, force: true });
  }

  /**
   * It may have been thrown away by hand while the node runs. False: a disk that was full before this build came to it has no room for it,
   * and what is removed is what makes some. Not `recursive`, which calls a full disk ENOENT.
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

/**
 * LevelDB notes each table that it writes or drops in a file LOG, which grows until it is opened anew: by some gigabytes a month under load.
 * It goes without where a directory is in the way, and a file in that of the name to which it moves an old one.
 */
async function disableInfoLog(directory: string): Promise<void> {
  const infoLog = join(directory, 'LOG');
  // Of earlier builds. Where something fails, as on a full disk, LevelDB writes its notes once more.
  await writeFile(`${infoLog}.old`, '').catch(() => undefined);
  await unlink(infoLog).catch(() => undefined);
  await mkdir(infoLog).catch(() => undefined);
}

/** The binding wraps LevelDB's own error in one that only says that the database is not open. */
function asOpenError(name: string, error: unknown): unknown {
  if (error instanceof LevelFileError) return new EngineCorruptError(name, error.message, { cause: error });
  const cause = error instanceof Error ? error.cause : undefined;
  if (!(cause instanceof Error)) return error;
  const mapped = mapCorruption(name, cause);
  if (mapped !== cause) return mapped;
  return new Error(`engine ${name} could not be opened: ${cause.message}`, { cause });
}

/** Opens the directory, not the engines in it. */
export async function openLevelEngines(options: LevelEnginesOptions): Promise<StateEngines> {
  await mkdir(options.directory, { recursive: true });
  const engines = new LevelEngines(options);
  await engines.emptyTrash();
  return engines;
}
