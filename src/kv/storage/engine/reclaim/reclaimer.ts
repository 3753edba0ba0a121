/**
 * Implements `StateEngine.reclaim`. LevelDB compacts when levels grow, which deletions hardly cause, so this finds the
 * garbage and compacts its ranges. A sampled row is garbage if a lookup of its key returns something else. That needs
 * no stored counters, and so works for every kind of row and after a restart.
 */

import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { statVolume } from '../../../../file-system.ts';
import type { EngineOp, ReclaimOutcome, StateEngine, ThrottledJob } from '../../../../raft/index.ts';
import { EngineCorruptError } from '../errors.ts';
import { type Db, type LiveTable, liveTables } from '../level-binding.ts';
import { compactAndYield, isBehind } from './compaction-backlog.ts';
import { type GarbageSample, longRangeBytes, surveyRanges } from './garbage-survey.ts';
import { sampleTable } from './table-sample.ts';

const MIB = 1024 * 1024;
/** LevelDB's default size of a table. A larger table gets proportionally more samples. */
const TABLE_BYTES = 2 * MIB;
/** What sampling one row reads. */
const BLOCK_BYTES = 4_096;
const MIN_SAMPLES_PER_TABLE = 8;
/** The garbage that one write is assumed to create at most. */
const MAX_ROW_BYTES = MIB;
/** Tombstones in the memtable also slow scans down, but can be sampled only after a flush. */
const MAX_UNFLUSHED_DELETES = 10_000;
/** A compaction also rewrites the neighbors of its range. */
const OUTPUT_PER_LIVE_BYTE = 3;
/** A pass that tolerates this much garbage is routine: nothing waits for it. */
const ROUTINE_SHARE = 1 / 4;
const WAIT_ATTEMPTS = 10;
const WAIT_MS = 100;

type Pace = ThrottledJob['pace'] | undefined;

interface ReclaimedEngine extends Pick<StateEngine, 'getMany' | 'flush'> {
  readonly name: string;
  readonly directory: string;
  readonly db: Db;
  readonly snapshots: ReadonlySet<unknown>;
  /** The size of the writes that are not in a table yet. */
  unflushedBytes(): Promise<number>;
  /** Makes the next table that LevelDB writes overlap all others. */
  spanAllKeys(): Promise<void>;
}

export class Reclaimer {
  readonly #engine: ReclaimedEngine;
  #writes = 0;
  #unflushedDeletes = 0;
  /** The last complete pass. Garbage cannot grow by `minShare` before the write count reaches `untilWrites`. */
  #clean = { minShare: 0, untilWrites: 0 };

  constructor(engine: ReclaimedEngine) {
    this.#engine = engine;
  }

  written({ value }: EngineOp): void {
    this.#writes++;
    if (value === null) this.#unflushedDeletes++;
  }

  /** A flush moves garbage to where it can be sampled, so the next pass is not skipped. */
  flushed(): void {
    this.#clean.untilWrites = 0;
    this.#unflushedDeletes = 0;
  }

  async run(minShare: number, pace: Pace): Promise<ReclaimOutcome> {
    if (!(await this.hasSpaceFor(0))) return 'disk_full';
    if (minShare === 0 || this.#unflushedDeletes >= MAX_UNFLUSHED_DELETES) await this.#engine.flush();
    const writes = this.#writes;
    if (minShare >= this.#clean.minShare && writes < this.#clean.untilWrites) return 'done';
    const tables = liveTables(this.#engine.db);
    const outcome = await this.#compactGarbage(tables, minShare, pace);
    if (outcome !== 'done') return outcome;
    const names = new Set(liveTables(this.#engine.db).map(({ name }) => name));
    const replaced = tables.filter(({ name }) => !names.has(name));
    await this.#deleteFiles(replaced);
    // Tables that were replaced during the pass may have escaped sampling.
    if (replaced.length > 0 || minShare === 0) return outcome;
    const toleratedBytes = minShare * tables.reduce((sum, { sizeBytes }) => sum + sizeBytes, 1);
    this.#clean = { minShare, untilWrites: writes + Math.ceil(toleratedBytes / MAX_ROW_BYTES) };
    return outcome;
  }

  async #compactGarbage(tables: readonly LiveTable[], minShare: number, pace: Pace): Promise<ReclaimOutcome> {
    const { db, spanAllKeys } = this.#engine;
    let outcome: ReclaimOutcome = 'done';
    let compacted = false;
    const isRoutine = minShare >= ROUTINE_SHARE;
    // In a long range, a cluster of tombstones that slows scans down would not reach a high share.
    const rangeBytes = isRoutine ? undefined : longRangeBytes(tables, await this.#freeBytes());
    for await (const range of surveyRanges(tables, (table) => this.#sample(table, minShare, pace), rangeBytes)) {
      if (range.garbageShare < minShare) continue;
      await pace?.({ rows: 0, bytes: range.liveBytes });
      // Compacting any range rewrites all of levels 0 and 1, which during a bulk load hold hundreds of megabytes.
      if (isRoutine && isBehind(db)) return 'busy';
      if (!(await this.#snapshotsClose())) return 'pinned';
      if (!(await this.hasSpaceFor(OUTPUT_PER_LIVE_BYTE * range.liveBytes))) {
        outcome = 'disk_full';
        continue;
      }
      // LevelDB rewrites a bottom-level table only if a table above overlaps it, even if it holds deleted values.
      if (!compacted) await spanAllKeys();
      compacted = true;
      await compactAndYield(db, () => db.compactRange(range.firstKey, range.lastKey));
    }
    // `compactRange` reports no errors, but the next write does.
    if (compacted) await spanAllKeys();
    return outcome;
  }

  async #sample({ name, sizeBytes }: LiveTable, minShare: number, pace: Pace): Promise<GarbageSample[]> {
    const perTable = Math.max(MIN_SAMPLES_PER_TABLE, minShare === 0 ? 0 : 1 / minShare);
    const count = Math.round(perTable * Math.max(1, sizeBytes / TABLE_BYTES));
    await pace?.({ rows: count, bytes: count * BLOCK_BYTES });
    const samples = await sampleTable(join(this.#engine.directory, name), sizeBytes, count).catch((error: unknown) => {
      if (error instanceof RangeError) throw new EngineCorruptError(this.#engine.name, `${name}: ${error.message}`);
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return [];
      throw error;
    });
    const current = await this.#engine.getMany(samples.map(({ key }) => key));
    return samples.map(({ value, ...sample }, i) => ({ ...sample, isGarbage: !(value && current[i]?.equals(value)) }));
  }

  /** Waits briefly for the snapshots that are open now. They pin the old tables, so compacting would only add files. */
  async #snapshotsClose(): Promise<boolean> {
    const { snapshots } = this.#engine;
    const open = [...snapshots];
    for (let attempt = 0; attempt < WAIT_ATTEMPTS; attempt++) {
      if (!open.some((snapshot) => snapshots.has(snapshot))) return true;
      await sleep(WAIT_MS);
    }
    return false;
  }

  /** True if the disk can take a flush and `bytes` more. LevelDB does not recover from running out of space. */
  async hasSpaceFor(bytes: number): Promise<boolean> {
    return (await this.#freeBytes()) >= bytes + (await this.#engine.unflushedBytes()) + TABLE_BYTES;
  }

  async #freeBytes(): Promise<number> {
    return (await statVolume(this.#engine.directory)).freeBytes;
  }

  /**
   * Deletes replaced tables that a read had pinned. LevelDB does so only when it next writes a table, which an idle
   * shard may never do, so this forces a flush.
   */
  async #deleteFiles(replaced: readonly LiveTable[]): Promise<void> {
    for (let attempt = 0; attempt < WAIT_ATTEMPTS; attempt++) {
      const present = new Set(await readdir(this.#engine.directory));
      if (!replaced.some(({ name }) => present.has(name)) || !(await this.#snapshotsClose())) return;
      if (attempt > 0) await sleep(WAIT_MS);
      await this.#engine.spanAllKeys();
      await this.#engine.flush();
    }
  }
}
