/**
 * One replica's part in a verification: waits for the checkpoint, scans the engine snapshot taken there, and keeps the
 * result until it is released. If replicas differ, a second scan (`listing`) collects the affected slots' records.
 *
 *   waiting ──checkpoint──► reading ──► read ──► listing ──► listed
 *      └──────────────────────┴──► failed
 */

import type { Clock, Replica, ReplicaHost, ThrottledJob, Work } from '../../../raft/index.ts';
import type { SlotRanges } from '../../../shardctrl/index.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import type { Throttle } from '../../cluster/throttle/throttle.ts';
import type {
  Checkpoint,
  CheckpointReport,
  KvStateMachine,
  RecordListing,
  ScanPace,
} from '../../storage/store/index.ts';
import type { PrepareRequest, ScanResponse } from './scan-schemas.ts';

/** Checking files is sequential and parses no rows, so its rate limit is this many times that of the row scan. */
const FILE_RATE_FACTOR = 8;
/** A scheduled scan leaves nearly all of the throttle's rate to work for which someone waits, such as a backup. */
const SCHEDULED_SHARE = 1 / 8;

interface ScanJobOptions {
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'get' | 'failed'>;
  readonly throttle: Throttle;
  readonly request: PrepareRequest;
}

type State =
  | { readonly kind: 'waiting'; readonly replica: Replica; readonly machine: KvStateMachine; readonly stop: () => void }
  | { readonly kind: 'reading' }
  | { readonly kind: 'read'; readonly keys: number; readonly bytes: number; readonly report: CheckpointReport }
  | { readonly kind: 'listing' }
  | { readonly kind: 'listed'; readonly listing: RecordListing }
  | { readonly kind: 'failed'; readonly detail: string }
  | { readonly kind: 'released' };

interface OpenSnapshot {
  readonly checkpoint: Checkpoint;
  readonly replica: Replica;
  readonly machine: KvStateMachine;
  readonly openedMs: number;
  readonly keys: number;
  readonly bytes: number;
}

export class ScanJob {
  readonly #options: ScanJobOptions;
  readonly #rowJob: ThrottledJob;
  readonly #fileJob: ThrottledJob;
  #state: State = { kind: 'released' };
  #snapshot: OpenSnapshot | null = null;
  #pages = 0;

  constructor(options: ScanJobOptions) {
    this.#options = options;
    const { bytesPerS, scheduled } = options.request;
    const start = (maxBytesPerS: number) =>
      options.throttle.start('verify', { maxBytesPerS, ...(scheduled && { share: SCHEDULED_SHARE }) });
    this.#rowJob = start(bytesPerS);
    this.#fileJob = start(FILE_RATE_FACTOR * bytesPerS);
    this.#awaitCheckpoint();
  }

  get checkpointId(): string {
    return this.#options.request.token;
  }

  get shard(): number {
    return this.#options.request.shard;
  }

  get isScheduled(): boolean {
    return this.#options.request.scheduled;
  }

  /** Registers with the current state machine. Must be repeated if a Raft snapshot replaces it. */
  #awaitCheckpoint(): void {
    const replica = this.#options.host.get(this.shard);
    const unavailable = this.#unavailableReason(replica);
    if (replica === undefined || unavailable !== null)
      return this.#fail(unavailable ?? 'node hosts no replica of the shard');
    const machine = kvMachineOf(replica);
    const stop = machine.expectCheckpoint(this.checkpointId, (checkpoint) =>
      this.#onCheckpoint(checkpoint, replica, machine),
    );
    this.#state = { kind: 'waiting', replica, machine, stop };
  }

  #unavailableReason(replica: Replica | undefined): string | null {
    const failed = this.#options.host.failed(this.shard);
    if (failed !== undefined) return `replica ${failed.unsupported ? 'has stopped' : 'is corrupt'}: ${failed.reason}`;
    return replica === undefined ? 'node hosts no replica of the shard' : null;
  }

  #onCheckpoint(checkpoint: Checkpoint | null, replica: Replica, machine: KvStateMachine): void {
    if (this.#state.kind !== 'waiting' || checkpoint === null) {
      void checkpoint?.close().catch(() => undefined);
      // The next status request determines why there is no snapshot.
      return;
    }
    const { keys, bytes } = checkpoint.expected;
    const snapshot = { checkpoint, replica, machine, openedMs: this.#options.clock.monotonicMs(), keys, bytes };
    this.#snapshot = snapshot;
    this.#state = { kind: 'reading' };
    const { records, gone, scheduled } = this.#options.request;
    const checkFiles = () => replica.engine.checkFiles?.((work) => this.#afterPage(snapshot, work, this.#fileJob));
    const request = { records, gone, ...(records && { checkFiles, filesFirst: scheduled }) };
    const done = (report: CheckpointReport): State => ({ kind: 'read', keys, bytes, report });
    this.#runScan(snapshot, (pace) => checkpoint.read(request, pace), done);
  }

  /** `scan` resolves to null if it was aborted, in which case the state is already set. */
  #runScan<T>(snapshot: OpenSnapshot, scan: (pace: ScanPace) => Promise<T | null>, done: (result: T) => State): void {
    const job = this.#rowJob;
    scan({
      get step() {
        return job.step;
      },
      afterPage: (page) => this.#afterPage(snapshot, page, job),
    }).then(
      (result) => {
        if (result !== null && this.#snapshot === snapshot) this.#state = done(result);
      },
      (error: unknown) => {
        if (this.#snapshot !== snapshot) return;
        const detail = error instanceof Error ? error.message : String(error);
        this.#fail(this.#invalidationReason(snapshot) ?? `scan failed: ${detail}`);
      },
    );
  }

  async #afterPage(snapshot: OpenSnapshot, page: Work, job: ThrottledJob): Promise<boolean> {
    const { request } = this.#options;
    this.#pages++;
    await job.pace(page);
    if (this.#snapshot !== snapshot) return false;
    if (!this.#isExpired(snapshot)) return true;
    const seconds = Math.round(request.giveUpMs / 1_000);
    const read = `${snapshot.checkpoint.bytesRead} of ${snapshot.bytes} bytes read`;
    this.#fail(`aborted after ${seconds} s with ${read}: an open scan prevents LevelDB from reclaiming space`);
    return false;
  }

  #isExpired({ openedMs }: OpenSnapshot): boolean {
    const { clock, request } = this.#options;
    return clock.monotonicMs() - openedMs >= request.giveUpMs;
  }

  /** Enforces the time limit while waiting for other replicas. The report stays available. */
  closeSnapshotIfExpired(): void {
    if (this.#state.kind === 'read' && this.#snapshot !== null && this.#isExpired(this.#snapshot))
      this.#closeSnapshot();
  }

  /** Returns why the state is no longer this node's current one, or null if it is. */
  #invalidationReason({ replica, machine }: Pick<OpenSnapshot, 'replica' | 'machine'>): string | null {
    const current = this.#options.host.get(this.shard);
    const unavailable = this.#unavailableReason(current);
    if (unavailable !== null) return unavailable;
    if (current !== replica) return 'replica was rebuilt';
    return replica.machine === machine ? null : 'state was replaced by a snapshot from the leader';
  }

  /** `index` is the checkpoint's log index, or null if the coordinator does not know it yet. */
  status(index: number | null): ScanResponse {
    if (this.#state.kind === 'waiting') this.#checkMissedCheckpoint(this.#state, index);
    const state = this.#state;
    switch (state.kind) {
      case 'waiting':
        return { kind: 'waiting', applied: state.replica.applied };
      case 'reading': {
        const { checkpoint, keys, bytes } = this.#snapshot!;
        return {
          kind: 'reading',
          index: checkpoint.index,
          keys,
          bytes,
          read: Math.min(bytes, checkpoint.bytesRead),
          pages: this.#pages,
        };
      }
      case 'released':
        return { kind: 'unknown' };
      default:
        return state;
    }
  }

  /** The checkpoint may have been applied before this job registered, or by a different state machine. */
  #checkMissedCheckpoint(state: Extract<State, { kind: 'waiting' }>, index: number | null): void {
    const invalidated = this.#invalidationReason(state);
    if (invalidated !== null) {
      state.stop();
      this.#awaitCheckpoint();
    }
    if (this.#state.kind !== 'waiting') return;
    const { replica, machine, stop } = this.#state;
    if (index === null || replica.applied < index || !machine.expectsCheckpoint(this.checkpointId)) return;
    stop();
    this.#fail(`missed the checkpoint: ${invalidated ?? 'node was unreachable or has just restarted'}`);
  }

  slots(block: number): ScanResponse {
    return this.#snapshot === null || this.#state.kind !== 'read'
      ? { kind: 'unknown' }
      : { kind: 'slots', slots: [...this.#snapshot.checkpoint.slotsOf(block)] };
  }

  list(slots: SlotRanges): ScanResponse {
    const snapshot = this.#snapshot;
    if (snapshot !== null && this.#state.kind === 'read') {
      this.#state = { kind: 'listing' };
      this.#runScan(
        snapshot,
        (pace) => snapshot.checkpoint.list(slots, pace),
        (listing) => ({ kind: 'listed', listing }),
      );
    }
    return this.status(null);
  }

  #fail(detail: string): void {
    this.#closeSnapshot();
    this.#state = { kind: 'failed', detail };
  }

  /** Fails the job and closes its snapshot. */
  abort(reason: string): void {
    if (this.#state.kind === 'waiting') this.#state.stop();
    if (this.#state.kind !== 'failed') this.#fail(reason);
  }

  release(): void {
    this.abort('released');
    this.#state = { kind: 'released' };
  }

  #closeSnapshot(): void {
    const snapshot = this.#snapshot;
    this.#snapshot = null;
    void snapshot?.checkpoint.close().catch(() => undefined);
  }
}
