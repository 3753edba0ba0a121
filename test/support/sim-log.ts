/**
 * The production write-ahead log on a `SimDisk`, with seeded sync latency.
 *
 * To simulate a crash, call `disk.crash()` or `disk.kill()` and create a new `SimLog`. Steps that the old one has
 * scheduled then do nothing.
 */
import type {
  Clock,
  Entry,
  GroupId,
  Index,
  LogStats,
  LogStorage,
  LogWrite,
  Random,
  RecoveredGroup,
  Term,
} from '../../src/raft/index.ts';
import { DurationHistogram } from '../../src/raft/index.ts';
import { type DiskCopy, SimDisk } from './disk.ts';
import { DurableLog } from './durable-log.ts';
import { openInProcessLog } from './in-process-log.ts';
import { never } from './process-gone.ts';

export interface SimLogOptions {
  readonly disk: SimDisk;
  /** Records the writes that the log acknowledges. */
  readonly durable?: DurableLog;
  /** Called if recovery does not find an acknowledged entry. */
  readonly lost?: (what: string) => void;
  readonly clock: Clock;
  readonly random: Random;
  readonly segmentBytes?: number;
  /** Bytes copied out of old segments per step. */
  readonly maintenanceBytes?: number;
  /** Bounds of the uniform sync latency. Default 0.2 to 2. */
  readonly syncLatencyMinMs?: number;
  readonly syncLatencyMaxMs?: number;
}

const RETRY_FULL_MS = 100;
export const SEGMENT_BYTES = 64 * 1024;

/** Recovers a copy of the log that contains only synced data. */
export const recoverAfterPowerCut = (disk: SimDisk, random: Random): ReadonlyMap<GroupId, RecoveredGroup> =>
  recoverFrom(disk.syncedCopy(), random);

/** Recovers a log from these files without modifying them. Throws like `openInProcessLog`. */
export function recoverFrom(copy: DiskCopy, random: Random): ReadonlyMap<GroupId, RecoveredGroup> {
  const left = new SimDisk({ random, name: 'copy' });
  left.restore(copy);
  return openIdleLog(left).recovered();
}

/** Opens the log, or creates it on an empty disk. It never writes afterwards. */
export function openIdleLog(disk: SimDisk): LogStorage {
  return openInProcessLog({
    files: disk.view(),
    segmentBytes: SEGMENT_BYTES,
    zeroAheadBytes: 0,
    salt: Buffer.alloc(8),
    schedule: () => {},
  });
}

export class SimLog implements LogStorage {
  readonly syncDurations = new DurationHistogram();
  readonly #log: LogStorage;
  /** True while the process that opened the log is running. */
  readonly #alive: () => boolean;
  readonly #durable: DurableLog;
  readonly #lost: (what: string) => void;
  #latencyMinMs: number;
  #latencyMaxMs: number;
  /** Delay between log steps, such as those that copy an old segment. */
  stepDelayMs = 0;
  /** Added to the latency of every sync. */
  addedSyncMs = 0;
  /** Loses the entries retained for followers, as on a disk that is short of space. They then need snapshots. */
  losesRetained = false;

  /** Throws as `openInProcessLog` does. */
  constructor(options: SimLogOptions) {
    const { disk, clock, random } = options;
    const generation = disk.generation;
    this.#alive = () => disk.generation === generation;
    this.#durable = options.durable ?? new DurableLog();
    this.#lost = options.lost ?? (() => {});
    this.#latencyMinMs = options.syncLatencyMinMs ?? 0.2;
    this.#latencyMaxMs = options.syncLatencyMaxMs ?? 2;
    this.#log = openInProcessLog({
      files: disk.view(),
      segmentBytes: options.segmentBytes ?? SEGMENT_BYTES,
      zeroAheadBytes: random.next() < 0.5 ? 0 : 8 * 1024,
      maintenanceBytes: options.maintenanceBytes,
      salt: Buffer.from(Array.from({ length: 8 }, () => Math.floor(random.next() * 256))),
      schedule: (step, run) => {
        const unlessCrashed = (): void => {
          if (this.#alive()) run();
        };
        if (step === 'retry') this.#durable.full();
        if (step === 'write' && this.stepDelayMs > 0) clock.after(this.stepDelayMs, unlessCrashed);
        else if (step === 'write') clock.soon(unlessCrashed);
        else if (step === 'retry') clock.after(RETRY_FULL_MS, unlessCrashed);
        else {
          const latencyMs = this.#draw(random) + this.addedSyncMs;
          clock.after(latencyMs, () => {
            this.syncDurations.record(latencyMs);
            unlessCrashed();
          });
        }
      },
    });
  }

  setSyncLatency(minMs: number, maxMs: number): void {
    this.#latencyMinMs = minMs;
    this.#latencyMaxMs = maxMs;
  }

  #draw(random: Random): number {
    return this.#latencyMinMs + random.next() * (this.#latencyMaxMs - this.#latencyMinMs);
  }

  get exhausted(): boolean {
    return this.#log.exhausted;
  }

  get starved(): boolean {
    return this.#log.starved;
  }

  get full(): boolean {
    return this.#log.full;
  }

  get fresh(): boolean {
    return this.#log.fresh;
  }

  recovered(): ReadonlyMap<GroupId, RecoveredGroup> {
    const recovered = this.#log.recovered();
    const missing = this.#durable.reopened(recovered);
    if (missing !== null) this.#lost(missing);
    return recovered;
  }

  append(write: LogWrite): Promise<void> {
    if (!this.#alive()) return never();
    this.#durable.submitted(write);
    const promise = this.#log.append(write);
    // Registered first, so that the write is recorded before the caller sees the acknowledgement.
    promise.then(
      () => this.#durable.acknowledged(write),
      () => {},
    );
    return promise;
  }

  shrink(): void {
    this.#log.shrink();
  }

  compact(group: GroupId, to: Index, toTerm: Term): void {
    this.#log.compact(group, to, toTerm);
  }

  retain(group: GroupId, after: number, through: number): void {
    this.#log.retain(group, after, through);
  }

  readRetained(group: GroupId, from: Index, maxBytes: number): Promise<readonly Entry[]> {
    return this.losesRetained ? Promise.resolve([]) : this.#log.readRetained(group, from, maxBytes);
  }

  remove(group: GroupId): Promise<void> {
    if (!this.#alive()) return never();
    this.#durable.removed(group);
    if (this.full) this.#durable.full();
    const promise = this.#log.remove(group);
    promise.then(
      () => this.#durable.removalAcknowledged(group),
      () => {},
    );
    return promise;
  }

  onFailure(listener: (error: Error) => void): void {
    this.#log.onFailure(listener);
  }

  stats(): LogStats {
    return this.#log.stats();
  }

  close(): Promise<void> {
    return this.#log.close();
  }
}
