/**
 * The production `LogStorage`: encodes on the main thread, and writes and syncs on a worker thread. Appends made in one
 * callback form a batch, and batches queued during a sync share the next one.
 */

import { randomBytes } from 'node:crypto';
import { Worker } from 'node:worker_threads';
import type { Entry, GroupId, Index, Term } from '../core/index.ts';
import type { DurationHistogram } from '../duration-histogram.ts';
import type { LogStats, LogStorage, LogWrite, RecoveredGroup } from '../ports.ts';
import { type DirectoryLock, lockDirectory } from './directory-lock.ts';
import type { LogWorkerData, LogWorkerMessage } from './log-worker.ts';
import { asError, LogClosedError, reviveError } from './segments/log-error.ts';
import { DEFAULT_SEGMENT_BYTES, DEFAULT_ZERO_AHEAD_BYTES } from './segments/segmented-log.ts';
import { entriesOf, type StoredGroup, toRecovered } from './segments/stored-group.ts';
import { encodeArguments, type Frame, FrameKind, RingWriter, SharedControl } from './shared-ring.ts';
import { type BatchWaiters, type ReadyBatch, WriteBatcher } from './write-batcher.ts';

interface OpenLogOptions {
  /** Created if it does not exist. */
  readonly directory: string;
  /** Where to record how far the log is synced. Default: `END` in `directory`. */
  readonly endMarkFile?: string;
  /** Default 64 MiB. */
  readonly segmentBytes?: number;
  /** Zeros to preallocate after the tail, which makes syncs cheaper. Default 256 KiB. */
  readonly zeroAheadBytes?: number;
  /** See `SegmentedLogOptions`. Default 0. */
  readonly headroomBytes?: number;
  /** The script of the worker thread. Default: `log-worker.ts` beside this file. */
  readonly workerUrl?: URL;
}

const RING_BYTES = 4 * 1024 * 1024;
/** The worker keeps few objects alive, so a larger young generation would only add resident memory. */
const WORKER_LIMITS = { maxYoungGenerationSizeMb: 3 };

/** Opens or creates the log. Rejects with `LogLockedError`, `LogCorruptError`, `LogFullError` or an I/O error. */
export async function openLogStorage(options: OpenLogOptions): Promise<LogStorage> {
  const lock = await lockDirectory(options.directory);
  const control = new SharedControl();
  const ring = new SharedArrayBuffer(RING_BYTES);
  const workerData: LogWorkerData = {
    directory: options.directory,
    endMarkFile: options.endMarkFile,
    segmentBytes: options.segmentBytes ?? DEFAULT_SEGMENT_BYTES,
    zeroAheadBytes: options.zeroAheadBytes ?? DEFAULT_ZERO_AHEAD_BYTES,
    headroomBytes: options.headroomBytes ?? 0,
    salt: randomBytes(8),
    control: control.memory,
    ring,
  };
  const url = options.workerUrl ?? new URL('./log-worker.ts', import.meta.url);
  // An embedding process may have flags that break a worker, such as `--input-type` or a loader.
  const worker = new Worker(url, { workerData, execArgv: [], resourceLimits: WORKER_LIMITS });
  try {
    return new WorkerLogStorage(worker, lock, control, ring, await opened(worker));
  } catch (error) {
    await worker.terminate();
    await lock.release();
    throw error;
  }
}

interface Opened {
  readonly groups: readonly StoredGroup[];
  readonly fresh: boolean;
}

function opened(worker: Worker): Promise<Opened> {
  return new Promise((resolve, reject) => {
    worker.once('error', reject);
    const ended = (): void => reject(new Error('the log worker ended before the log was open'));
    worker.once('exit', ended);
    worker.once('message', (message: LogWorkerMessage) => {
      // The listeners refer to this promise, whose result holds all recovered entries. Left on the worker, they would
      // keep that memory for the life of the process.
      worker.off('error', reject).off('exit', ended);
      if (message?.kind === 'opened') resolve(message);
      else reject(errorOf(message));
    });
  });
}

function errorOf(message: LogWorkerMessage): Error {
  if (message?.kind !== 'failed') return new Error('invariant: unexpected message from the log worker');
  return Object.assign(reviveError(message.name, message.message), message.code === null ? {} : { code: message.code });
}

class WorkerLogStorage implements LogStorage {
  readonly #lock: DirectoryLock;
  readonly #control: SharedControl;
  readonly #ring: RingWriter;
  readonly #batcher: WriteBatcher;
  #recovered: Map<GroupId, RecoveredGroup>;
  /** Waiters of the batches in the ring, in order. */
  #inFlight: (BatchWaiters | null)[] = [];
  /** A batch that is waiting for space in the ring. */
  #held: ReadyBatch | null = null;
  /** Retain and Read frames that are waiting for space in the ring. No batch may overtake them. */
  readonly #requests: Frame[] = [];
  /** Callers of `readRetained`, in order. */
  readonly #readers: ((entries: readonly Entry[]) => void)[] = [];
  #publishing = false;
  #durable = 0;
  /** Once set, all calls reject with this error. */
  #error: Error | null = null;
  #failure: Error | null = null;
  #listener: ((error: Error) => void) | null = null;
  #closing: Promise<void> | null = null;
  #closeSent = false;
  #closedCleanly = false;
  readonly #exited: Promise<void>;
  readonly fresh: boolean;

  constructor(
    worker: Worker,
    lock: DirectoryLock,
    control: SharedControl,
    ring: SharedArrayBuffer,
    { groups, fresh }: Opened,
  ) {
    this.fresh = fresh;
    this.#lock = lock;
    this.#control = control;
    this.#ring = new RingWriter(control, ring, (bytes) => worker.postMessage(bytes, [bytes]));
    this.#batcher = new WriteBatcher(groups);
    this.#recovered = new Map(groups.map((stored) => [stored.group, toRecovered(stored)]));
    this.#exited = new Promise((resolve) => {
      worker.once('exit', () => {
        this.#onExit();
        resolve();
      });
    });
    worker.on('error', (error) => this.#fail(asError(error)));
    worker.on('message', (message: LogWorkerMessage) => this.#onMessage(message));
  }

  get full(): boolean {
    return this.#control.full;
  }

  get exhausted(): boolean {
    return this.#control.exhausted;
  }

  get starved(): boolean {
    return this.#control.starved;
  }

  recovered(): ReadonlyMap<GroupId, RecoveredGroup> {
    const recovered = this.#recovered;
    this.#recovered = new Map();
    return recovered;
  }

  append(write: LogWrite): Promise<void> {
    if (this.#error !== null) return Promise.reject(this.#error);
    const promise = this.#batcher.append(write);
    this.#publishSoon();
    return promise;
  }

  remove(group: GroupId): Promise<void> {
    if (this.#error !== null) return Promise.reject(this.#error);
    const promise = this.#batcher.remove(group);
    this.#publishSoon();
    return promise;
  }

  compact(group: GroupId, to: Index, toTerm: Term): void {
    if (this.#error !== null) return;
    this.#batcher.compact(group, to, toTerm);
    // A compaction normally goes with the next write, but there may be none while the disk is full.
    if (this.full) this.#publishSoon();
  }

  retain(group: GroupId, after: number, through: number): void {
    if (this.#error !== null) return;
    this.#requests.push({ kind: FrameKind.Retain, bytes: encodeArguments([group, after, through]) });
    this.#publishSoon();
  }

  readRetained(group: GroupId, from: Index, maxBytes: number): Promise<readonly Entry[]> {
    if (this.#error !== null) return Promise.resolve([]);
    this.#requests.push({ kind: FrameKind.Read, bytes: encodeArguments([group, from, maxBytes]) });
    this.#publishSoon();
    return new Promise((resolve) => this.#readers.push(resolve));
  }

  shrink(): void {
    if (this.#error !== null) return;
    this.#publish();
    // If the ring is full, the log is busy enough to clean its segments anyway.
    this.#ring.push(FrameKind.Shrink);
  }

  onFailure(listener: (error: Error) => void): void {
    this.#listener = listener;
    const failure = this.#failure;
    if (failure !== null) queueMicrotask(() => listener(failure));
  }

  get syncDurations(): DurationHistogram {
    return this.#control.syncDurations;
  }

  stats(): LogStats {
    const [segments, bytes, syncs, records] = this.#control.readStats() as [number, number, number, number];
    return { segments, bytes, syncs, records };
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    if (this.#error === null) {
      this.#error = new LogClosedError('the log is closed');
      // On a full disk the worker would retry forever and never reach the Close frame. This makes it drop the blocked
      // writes, which were not acknowledged. Otherwise it has no effect.
      this.#control.stop();
      this.#publish();
      this.#sendClose();
    }
    await this.#exited;
    await this.#lock.release();
  }

  #sendClose(): void {
    if (this.#closeSent || this.#held !== null || this.#requests.length > 0) return;
    this.#closeSent = this.#ring.push(FrameKind.Close);
  }

  #publishSoon(): void {
    if (this.#publishing) return;
    this.#publishing = true;
    queueMicrotask(this.#publishNow);
  }

  readonly #publishNow = (): void => {
    this.#publishing = false;
    this.#publish();
  };

  /** Moves requests and batches into the ring until it is full. */
  #publish(): void {
    for (; this.#requests.length > 0; this.#requests.shift()) {
      if (!this.#ring.push(this.#requests[0]!.kind, this.#requests[0]!.bytes)) return;
    }
    for (;;) {
      this.#held ??= this.#batcher.take();
      if (this.#held === null || !this.#ring.push(FrameKind.Batch, this.#held.bytes)) return;
      this.#inFlight.push(this.#held.waiters);
      this.#held = null;
    }
  }

  #onMessage(message: LogWorkerMessage): void {
    if (message !== null) {
      if (message.kind === 'closed') this.#closedCleanly = true;
      else if (message.kind === 'read') this.#readers.shift()?.(entriesOf(message.runs));
      else this.#fail(errorOf(message));
      return;
    }
    const durable = this.#control.durable;
    const batches = (durable - this.#durable) >>> 0;
    this.#durable = durable;
    // Batches and their waiters are matched by count alone. If the counts drift, unsynced writes are acknowledged.
    if (batches > this.#inFlight.length) {
      this.#fail(new Error(`invariant: ${batches} batches are durable, but ${this.#inFlight.length} were in flight`));
      return;
    }
    for (const waiters of this.#inFlight.splice(0, batches)) waiters?.resolve();
    if (this.#held !== null || this.#requests.length > 0 || this.full) this.#publish();
    if (this.#closing !== null && this.#failure === null) this.#sendClose();
  }

  #onExit(): void {
    if (this.#closedCleanly) this.#rejectAll(new LogClosedError('the log was closed while its disk was full'));
    else this.#fail(new Error('the log worker ended unexpectedly'));
  }

  #fail(error: Error): void {
    if (this.#failure !== null) return;
    this.#failure = error;
    this.#error = error;
    this.#rejectAll(error);
    this.#listener?.(error);
  }

  #rejectAll(error: Error): void {
    for (const waiters of this.#inFlight) waiters?.reject(error);
    this.#held?.waiters?.reject(error);
    this.#inFlight = [];
    this.#held = null;
    this.#batcher.fail(error);
    for (const resolve of this.#readers.splice(0)) resolve([]);
  }
}
