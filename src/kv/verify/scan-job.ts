/**
 * What one node does for the verification of one shard: waits for the mark, reads the view that it fixes, and keeps what it
 * has found until it is told to let go.
 *
 *   waiting ──mark──► reading ──► read ──► listing ──► listed
 *      └────────────────┴──► failed: no view, or one that was open for too long
 */

import type { Clock, Replica, ReplicaHost } from '../../raft/index.js';
import type { SlotRanges } from '../../shardctrl/index.js';
import { kvMachineOf } from '../replica/state-access.js';
import type { Checkpoint, CheckpointReport, KvStateMachine, RecordListing, ScanThrottle } from '../store/index.js';
import { ScanRateLimiter } from './scan-rate-limiter.js';
import type { PrepareRequest, ScanResponse } from './scan-schemas.js';

export interface ScanJobOptions {
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'get' | 'damaged'>;
  readonly yieldToCutovers: () => Promise<void>;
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
  readonly view: Checkpoint;
  readonly replica: Replica;
  readonly machine: KvStateMachine;
  readonly openedMs: number;
  readonly keys: number;
  readonly bytes: number;
}

export class ScanJob {
  readonly #options: ScanJobOptions;
  #state: State = { kind: 'released' };
  #snapshot: OpenSnapshot | null = null;
  #rateLimiter: ScanRateLimiter;
  #pages = 0;

  constructor(options: ScanJobOptions) {
    this.#options = options;
    this.#rateLimiter = new ScanRateLimiter(options.clock, options.request.bytesPerS);
    this.#awaitCheckpoint();
  }

  get token(): string {
    return this.#options.request.token;
  }

  get shard(): number {
    return this.#options.request.shard;
  }

  /** Waits for the mark at the state as it is now: a snapshot of the leader may bring another one. */
  #awaitCheckpoint(): void {
    const replica = this.#options.host.get(this.shard);
    const unavailable = this.#unavailableReason(replica);
    if (replica === undefined || unavailable !== null)
      return this.#fail(unavailable ?? 'it hosts no replica of the shard');
    const machine = kvMachineOf(replica);
    const stop = machine.expectCheckpoint(this.token, (view) => this.#onCheckpoint(view, replica, machine));
    this.#state = { kind: 'waiting', replica, machine, stop };
  }

  #unavailableReason(replica: Replica | undefined): string | null {
    const damaged = this.#options.host.damaged(this.shard);
    if (damaged !== undefined) return `its replica is damaged: ${damaged.reason}`;
    return replica === undefined ? 'it hosts no replica of the shard' : null;
  }

  #onCheckpoint(view: Checkpoint | null, replica: Replica, machine: KvStateMachine): void {
    if (this.#state.kind !== 'waiting' || view === null) {
      void view?.close().catch(() => undefined);
      // Else whoever looks next finds out why.
      return;
    }
    const { keys, bytes } = view.expected;
    this.#snapshot = { view, replica, machine, openedMs: this.#options.clock.monotonicMs(), keys, bytes };
    this.#state = { kind: 'reading' };
    const { records, gone } = this.#options.request;
    const done = (report: CheckpointReport): State => ({ kind: 'read', keys, bytes, report });
    this.#runScan(this.#snapshot, (pace) => view.read({ records, gone }, pace), done);
  }

  /** `work` is null where it was ended: then the state says so already. */
  #runScan<T>(
    snapshot: OpenSnapshot,
    scan: (pace: ScanThrottle) => Promise<T | null>,
    done: (result: T) => State,
  ): void {
    this.#rateLimiter = new ScanRateLimiter(this.#options.clock, this.#options.request.bytesPerS);
    scan((bytes) => this.#afterPage(snapshot, bytes)).then(
      (result) => {
        if (result !== null && this.#snapshot === snapshot) this.#state = done(result);
      },
      (error: unknown) => {
        if (this.#snapshot !== snapshot) return;
        const detail = error instanceof Error ? error.message : String(error);
        this.#fail(this.#invalidationReason(snapshot) ?? `its rows could not be read: ${detail}`);
      },
    );
  }

  async #afterPage(snapshot: OpenSnapshot, bytes: number): Promise<boolean> {
    const { request, yieldToCutovers } = this.#options;
    this.#pages++;
    await this.#rateLimiter.afterPage(bytes);
    await yieldToCutovers();
    if (this.#snapshot !== snapshot) return false;
    if (!this.#isExpired(snapshot)) return true;
    const read = `${snapshot.view.bytesRead} of ${snapshot.bytes} bytes read`;
    this.#fail(
      `given up after ${Math.round(request.giveUp_ms / 1_000)} s with ${read}: as long as a view is open, LevelDB gives back no space`,
    );
    return false;
  }

  #isExpired({ openedMs }: OpenSnapshot): boolean {
    const { clock, request } = this.#options;
    return clock.monotonicMs() - openedMs >= request.giveUp_ms;
  }

  /** A view that waits for others to be read is not held for ever either; what was found in it stays. */
  closeSnapshotIfExpired(): void {
    if (this.#state.kind === 'read' && this.#snapshot !== null && this.#isExpired(this.#snapshot))
      this.#closeSnapshot();
  }

  /** Why the state that was viewed is not this node's any more; null: it is. */
  #invalidationReason({ replica, machine }: Pick<OpenSnapshot, 'replica' | 'machine'>): string | null {
    const current = this.#options.host.get(this.shard);
    const unavailable = this.#unavailableReason(current);
    if (unavailable !== null) return unavailable;
    if (current !== replica) return 'its replica was removed and made anew';
    return replica.machine === machine ? null : 'its state was replaced by a snapshot of the leader';
  }

  /** `index`: of the mark, as far as whoever asks knows it. */
  status(index: number | null): ScanResponse {
    if (this.#state.kind === 'waiting') this.#checkMissedCheckpoint(this.#state, index);
    const state = this.#state;
    switch (state.kind) {
      case 'waiting':
        return { kind: 'waiting', applied: state.replica.applied };
      case 'reading': {
        const { view, keys, bytes } = this.#snapshot!;
        return {
          kind: 'reading',
          index: view.index,
          keys,
          bytes,
          read: Math.min(bytes, view.bytesRead),
          pages: this.#pages,
        };
      }
      case 'released':
        return { kind: 'unknown' };
      default:
        return state;
    }
  }

  /** The mark may have passed by a state that nobody waits at any more, or before anybody did. */
  #checkMissedCheckpoint(state: Extract<State, { kind: 'waiting' }>, index: number | null): void {
    const invalidated = this.#invalidationReason(state);
    if (invalidated !== null) {
      state.stop();
      this.#awaitCheckpoint();
    }
    if (this.#state.kind !== 'waiting') return;
    const { replica, machine, stop } = this.#state;
    if (index === null || replica.applied < index || !machine.expectsCheckpoint(this.token)) return;
    stop();
    this.#fail(`it was past the mark before it could look: ${invalidated ?? 'it was away, or has just started'}`);
  }

  slots(block: number): ScanResponse {
    return this.#snapshot === null || this.#state.kind !== 'read'
      ? { kind: 'unknown' }
      : { kind: 'slots', slots: [...this.#snapshot.view.slotsOf(block)] };
  }

  list(slots: SlotRanges): ScanResponse {
    const snapshot = this.#snapshot;
    if (snapshot !== null && this.#state.kind === 'read') {
      this.#state = { kind: 'listing' };
      this.#runScan(
        snapshot,
        (pace) => snapshot.view.list(slots, pace),
        (listing) => ({ kind: 'listed', listing }),
      );
    }
    return this.status(null);
  }

  #fail(detail: string): void {
    this.#closeSnapshot();
    this.#state = { kind: 'failed', detail };
  }

  /** Ends what is under way; the space that the view held may be given back. */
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
    void snapshot?.view.close().catch(() => undefined);
  }
}
