/**
 * A `LogStorage` that runs on the caller's thread, with the same group commit as production. The caller schedules each
 * step, which lets the simulator model disk latency.
 */
import type { Entry, GroupId, Index, Term } from '../../src/raft/core/index.ts';
import { asError, LogClosedError } from '../../src/raft/log/segments/log-error.ts';
import type { LogFiles } from '../../src/raft/log/segments/log-files.ts';
import { type OpenedLog, SegmentedLog, type SegmentedLogOptions } from '../../src/raft/log/segments/segmented-log.ts';
import { entriesOf, toRecovered } from '../../src/raft/log/segments/stored-group.ts';
import { type BatchWaiters, WriteBatcher } from '../../src/raft/log/write-batcher.ts';
import type { LogStats, LogStorage, LogWrite, RecoveredGroup } from '../../src/raft/ports.ts';

/** When to run a step: `write` soon, `sync` after the disk's latency, `retry` after a delay on a full disk. */
type LogStep = 'write' | 'sync' | 'retry';

interface InProcessLogOptions extends SegmentedLogOptions {
  readonly files: LogFiles;
  readonly schedule: (step: LogStep, run: () => void) => void;
  /** Bytes copied out of old segments per step. Default 256 KiB. */
  readonly maintenanceBytes?: number | undefined;
}

const MAINTENANCE_BYTES = 256 * 1024;

/** Throws as `SegmentedLog.open` does. */
export function openInProcessLog(options: InProcessLogOptions): LogStorage {
  return new InProcessLogStorage(SegmentedLog.open(options.files, options), options);
}

class InProcessLogStorage implements LogStorage {
  readonly #log: SegmentedLog;
  readonly #schedule: InProcessLogOptions['schedule'];
  readonly #maintenanceBytes: number;
  readonly #batcher: WriteBatcher;
  #recovered: Map<GroupId, RecoveredGroup>;
  /** Waiters of the batches being written. */
  #inFlight: (BatchWaiters | null)[] = [];
  #busy = false;
  #full = false;
  #shrinkRequested = false;
  /** Once set, all calls reject with this error. */
  #error: Error | null = null;
  #failure: Error | null = null;
  #closing: Promise<void> | null = null;
  #onIdle: (() => void) | null = null;
  #listener: ((error: Error) => void) | null = null;

  readonly fresh: boolean;

  constructor({ log, recovered, fresh }: OpenedLog, { schedule, maintenanceBytes }: InProcessLogOptions) {
    this.#log = log;
    this.fresh = fresh;
    this.#schedule = schedule;
    this.#maintenanceBytes = maintenanceBytes ?? MAINTENANCE_BYTES;
    this.#batcher = new WriteBatcher(recovered);
    this.#recovered = new Map(recovered.map((stored) => [stored.group, toRecovered(stored)]));
    // Reclaim obsolete segments right after recovery, as the worker does.
    this.#start();
  }

  get full(): boolean {
    return this.#full;
  }

  get exhausted(): boolean {
    return this.#log.exhausted;
  }

  get starved(): boolean {
    return this.#log.starved;
  }

  recovered(): ReadonlyMap<GroupId, RecoveredGroup> {
    const recovered = this.#recovered;
    this.#recovered = new Map();
    return recovered;
  }

  append(write: LogWrite): Promise<void> {
    const error = this.#closedError();
    if (error !== null) return Promise.reject(error);
    const promise = this.#batcher.append(write);
    this.#start();
    return promise;
  }

  remove(group: GroupId): Promise<void> {
    const error = this.#closedError();
    if (error !== null) return Promise.reject(error);
    const promise = this.#batcher.remove(group);
    this.#start();
    return promise;
  }

  compact(group: GroupId, to: Index, toTerm: Term): void {
    if (this.#closedError() === null) this.#batcher.compact(group, to, toTerm);
  }

  retain(group: GroupId, after: number, through: number): void {
    if (this.#closedError() === null) this.#log.retain(group, after, through);
  }

  async readRetained(group: GroupId, from: Index, maxBytes: number): Promise<readonly Entry[]> {
    await new Promise<void>((resolve) => this.#schedule('write', resolve));
    try {
      if (this.#closedError() === null) return entriesOf(this.#log.readRetained(group, from, maxBytes));
    } catch (error) {
      this.#fail(asError(error));
    }
    return [];
  }

  shrink(): void {
    if (this.#closedError() !== null) return;
    this.#shrinkRequested = true;
    this.#start();
  }

  onFailure(listener: (error: Error) => void): void {
    this.#listener = listener;
    const failure = this.#failure;
    if (failure !== null) queueMicrotask(() => listener(failure));
  }

  stats(): LogStats {
    return this.#log.stats();
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    if (this.#full) this.#rejectAll(new LogClosedError('the log was closed while its disk was full'));
    if (this.#error === null && !this.#batcher.empty) this.#start();
    if (this.#busy) await new Promise<void>((resolve) => (this.#onIdle = resolve));
    this.#error ??= new LogClosedError('the log is closed');
    if (this.#failure === null) this.#log.close();
    else this.#log.abandon();
  }

  #closedError(): Error | null {
    return this.#error ?? (this.#closing === null ? null : new LogClosedError('the log is closed'));
  }

  #start(): void {
    if (this.#busy) return;
    this.#busy = true;
    this.#schedule('write', () => this.#run(() => this.#next()));
  }

  /** Runs a step unless the log is closed. An exception fails the log. */
  #run(step: () => void): void {
    if (this.#error === null) {
      try {
        step();
        return;
      } catch (error) {
        this.#fail(asError(error));
      }
    }
    this.#idle();
  }

  #next(): void {
    const batch = this.#batcher.take();
    if (batch !== null) this.#inFlight.push(batch.waiters);
    if (batch !== null) this.#written(this.#log.append([batch.bytes]));
    else if (this.#full) this.#written(this.#log.retry());
    else this.#sync();
  }

  #written(result: 'ok' | 'full'): void {
    this.#full = result === 'full';
    if (this.#full) this.#schedule('retry', () => this.#run(() => this.#next()));
    else this.#schedule('sync', () => this.#run(() => this.#sync()));
  }

  #sync(): void {
    this.#log.sync();
    for (const waiters of this.#inFlight.splice(0)) waiters?.resolve();
    if (this.#shrinkRequested && this.#batcher.empty) {
      this.#shrinkRequested = false;
      this.#log.shrink();
    }
    if (this.#log.maintain(this.#maintenanceBytes) || !this.#batcher.empty) {
      this.#schedule('write', () => this.#run(() => this.#next()));
      return;
    }
    this.#log.writeSyncMarker();
    this.#idle();
  }

  #idle(): void {
    this.#busy = false;
    this.#onIdle?.();
  }

  #fail(error: Error): void {
    if (this.#error !== null) return;
    this.#failure = error;
    this.#rejectAll(error);
    this.#listener?.(error);
  }

  #rejectAll(error: Error): void {
    this.#error = error;
    this.#full = false;
    for (const waiters of this.#inFlight.splice(0)) waiters?.reject(error);
    this.#batcher.fail(error);
  }
}
