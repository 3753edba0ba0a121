/**
 * Everything that relies on undocumented behaviour of the LevelDB binding (classic-level and abstract-level). Each
 * function protects data or the disk in a way that the public interface cannot; only `BatchPool` exists for speed. The
 * versions are pinned, and level-binding.test.ts fails if the behaviour changes.
 */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ClassicLevel, Iterator } from 'classic-level';
import type { EngineOp } from '../../../raft/index.ts';
import { tableName } from './recovery/table-format.ts';

/** On Node, `Level` is `ClassicLevel`, but only the latter's type declares `compactRange` and `getProperty`. */
export type Db = ClassicLevel<Uint8Array, Buffer>;
export type NativeSnapshot = ReturnType<Db['snapshot']>;
export type RowIterator = Iterator<Db, Uint8Array, Buffer>;

interface IteratorOptions {
  readonly gte: Uint8Array;
  readonly lt: Uint8Array;
  readonly keyEncoding?: 'buffer' | 'utf8';
  readonly values?: boolean;
  readonly reverse?: boolean;
  readonly highWaterMarkBytes: number;
}

export interface OpenIterator {
  readonly iterator: RowIterator;
  /** Ends the iteration. Rejects with LEVEL_CORRUPTION if it has skipped an unreadable block. */
  abortAndCheck(): Promise<void>;
}

const NO_OP = { value: () => undefined };

/**
 * Opens an iterator that keeps reading the rows of `snapshot` after the caller has closed it, which releases it
 * synchronously. Through the public interface, every iterator needs an open snapshot until it is closed, and an open
 * snapshot can resurrect old rows (level-range.ts).
 */
export function openIterator(db: Db, snapshot: NativeSnapshot, options: IteratorOptions): OpenIterator {
  let abort = (): void => undefined;
  // The binding reports a skipped block only when the native iterator ends, and aborting ends it. After a real signal
  // has aborted, abstract-level would reject without calling the native iterator, so `aborted` stays false.
  const signal = {
    aborted: false,
    addEventListener(_type: 'abort', listener: () => void): void {
      abort = listener;
    },
    removeEventListener: NO_OP.value,
  };
  const iterator = db.iterator({
    ...options,
    signal: signal as unknown as AbortSignal,
    // LevelDB needs the snapshot only to create the iterator, but abstract-level references it for every read.
    snapshot: Object.create(snapshot, { ref: NO_OP, unref: NO_OP }) as NativeSnapshot,
  });
  const abortAndCheck = async (): Promise<void> => {
    abort();
    const more = await iterator.nextv(1).catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'LEVEL_ABORTED') return [];
      throw error;
    });
    // An empty result means the previous page reached the end, which already checked for errors.
    if (more.length > 0) throw new Error('invariant: a LevelDB iterator returned rows after it was aborted');
  };
  return { iterator, abortAndCheck };
}

/** The methods that abstract-level specifies for implementations of a chained batch. */
interface NativeBatch {
  _put(key: Uint8Array, value: Uint8Array): void;
  _del(key: Uint8Array): void;
  _clear(): void;
  _write(options: { sync: boolean }): Promise<void>;
  close(): Promise<void>;
}

/** A cleared batch keeps its capacity, so a larger one is not reused. */
const MAX_REUSED_BYTES = 1024 * 1024;

/**
 * Writes through a reused native batch. The public interface offers two ways, both worse: an array batch costs more
 * than three times the CPU per row, and a chained batch allows one write and is then freed only by a major garbage
 * collection, which its size does not trigger.
 */
export class BatchPool {
  readonly #db: Db;
  #spare: NativeBatch | null = null;

  constructor(db: Db) {
    this.#db = db;
  }

  /** Copies the operations. The result writes them; call it at most once, while the database is open. */
  encode(ops: readonly EngineOp[]): () => Promise<void> {
    const batch = this.#spare ?? (this.#db.batch() as unknown as NativeBatch);
    this.#spare = null;
    let bytes = 0;
    for (const { key, value } of ops) {
      bytes += key.length + (value?.length ?? 0);
      if (value === null) batch._del(key);
      else batch._put(key, value);
    }
    return async () => {
      await batch._write({ sync: false });
      batch._clear();
      if (this.#spare === null && bytes <= MAX_REUSED_BYTES) this.#spare = batch;
      else await batch.close();
    };
  }
}

export interface LiveTable {
  readonly name: string;
  readonly sizeBytes: number;
  /** LevelDB does not escape backslashes or quotes, so the keys can be inexact. They only delimit compactions. */
  readonly firstKey: Buffer;
  readonly lastKey: Buffer;
}

/** `number:size['first' @ sequence : type .. 'last' @ sequence : type]`, from `Version::DebugString`. */
const TABLE_LINE = /^ (\d+):(\d+)\['(.*)' @ \d+ : \d \.\. '(.*)' @ \d+ : \d\]$/gm;

function parseKey(text: string): Buffer {
  const unescaped = text.replaceAll(/\\x([0-9a-f]{2})/g, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));
  return Buffer.from(unescaped, 'latin1');
}

/**
 * Lists the tables that an iterator opened now would pin, by parsing a debug string. A checkpoint needs exactly those.
 * The MANIFEST can be one compaction ahead of them, and the directory also has obsolete and unfinished tables.
 */
export const liveTables = (db: Db): LiveTable[] =>
  Array.from(db.getProperty('leveldb.sstables').matchAll(TABLE_LINE), ([, number, size, first, last]) => ({
    name: tableName(Number(number)),
    sizeBytes: Number(size),
    firstKey: parseKey(first!),
    lastKey: parseKey(last!),
  }));

/** True if a level exceeds its limit, so that LevelDB is compacting it or about to (`VersionSet::Finalize`). */
export function isCompactionDue(db: Db): boolean {
  const [, ...levels] = db.getProperty('leveldb.sstables').split(/^--- level \d ---$/m);
  return levels.some((text, level) => {
    const sizes = Array.from(text.matchAll(TABLE_LINE), ([, , size]) => Number(size));
    return level === 0 ? sizes.length >= 4 : sizes.reduce((sum, size) => sum + size, 0) >= 10 ** level * 2 ** 20;
  });
}

/**
 * Disables LevelDB's LOG file, which grows by gigabytes a month under load. LevelDB runs without it if LOG is a
 * directory and cannot be renamed because LOG.old is a file. Synchronous for the reason in level-checkpoint.ts.
 */
export function disableInfoLog(directory: string): void {
  const infoLog = join(directory, 'LOG');
  try {
    writeFileSync(`${infoLog}.old`, '');
    rmSync(infoLog, { force: true });
    mkdirSync(infoLog);
  } catch {
    // LOG is a directory already, or else LevelDB just writes it.
  }
}
