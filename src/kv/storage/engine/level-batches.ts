/**
 * Reuses native write batches. The binding frees a batch only in a major garbage collection, which its size does not
 * trigger, so every byte written would stay in memory until then. The public methods allow a single write, so this
 * calls those that abstract-level specifies for implementations, which also skip its per-row option handling.
 */
import type { EngineOp } from '../../../raft/index.js';
import type { Db } from './level-range.js';

/** A cleared batch keeps its capacity, so a larger one is left to the garbage collector. */
const REUSED_BYTES_MAX = 1024 * 1024;
const NO_SYNC = { sync: false };

interface NativeBatch {
  _put(key: Uint8Array, value: Uint8Array): void;
  _del(key: Uint8Array): void;
  _clear(): void;
  _write(options: typeof NO_SYNC): Promise<void>;
  close(): Promise<void>;
}

export interface EncodedBatch {
  /** The size of the keys and values. */
  readonly bytes: number;
  /** Call at most once, while the database is open. */
  write(): Promise<void>;
}

export class LevelBatches {
  readonly #db: Db;
  #spare: NativeBatch | null = null;

  constructor(db: Db) {
    this.#db = db;
  }

  /** Copies the operations, so the caller may reuse its buffers at once. */
  encode(ops: readonly EngineOp[]): EncodedBatch {
    const batch = this.#spare ?? (this.#db.batch() as unknown as NativeBatch);
    this.#spare = null;
    let bytes = 0;
    for (const { key, value } of ops) {
      bytes += key.length + (value?.length ?? 0);
      if (value === null) batch._del(key);
      else batch._put(key, value);
    }
    const write = async (): Promise<void> => {
      await batch._write(NO_SYNC);
      batch._clear();
      if (this.#spare === null && bytes <= REUSED_BYTES_MAX) this.#spare = batch;
      else await batch.close();
    };
    return { bytes, write };
  }
}
