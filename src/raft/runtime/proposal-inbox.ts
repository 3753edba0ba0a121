/**
 * Batches proposals before they reach the core.
 *
 * An append costs about the same for fifty entries as for one, so proposals wait while an append is in flight. They
 * also linger briefly until the batch matches the recent client concurrency; otherwise the first closed-loop client to
 * return would get an append to itself. Compare PostgreSQL's `commit_delay` and `commit_siblings`.
 *
 * Open-loop clients gain nothing from lingering, so a linger that times out disables it for the next few appends. That
 * backoff grows fourfold on each timeout and halves on each success.
 */

import type { Clock, Timer } from '../ports.ts';
import type { ProposalRejection, ProposalWaiter } from './apply/pending-proposals.ts';
import { RaftStats } from './context/raft-stats.ts';

interface Proposal {
  readonly data: Uint8Array;
  readonly waiter: ProposalWaiter;
}

/** A batch of this size is released immediately. */
const MAX_BATCH_BYTES = 256 * 1024;
/** Counted per proposal in addition to its data. */
const OVERHEAD_BYTES = 32;
const LINGER_MS = 2;
/** Lingering does not pay off with fewer concurrent clients. */
const MIN_CONCURRENCY = 6;
const MAX_SKIPS = 64;

export class ProposalInbox {
  readonly #clock: Clock;
  readonly #wake: () => void;
  readonly #stats: RaftStats;
  #waiting: Proposal[] = [];
  #bytes = 0;
  /** Peak number of outstanding proposals since the last append, and in the interval before it. */
  #concurrency = 0;
  #previousConcurrency = 0;
  #lingerTimer: Timer | null = null;
  #lingerTimedOut = false;
  /** Appends that will still skip lingering, and the count to use after the next timeout. */
  #skips = 0;
  #nextSkips = 1;
  #pause: { readonly owners: Set<string>; readonly timer: Timer } | null = null;

  /** `wake` is called when a linger or a pause ends and `take` should be called again. */
  constructor(clock: Clock, wake: () => void, stats = new RaftStats()) {
    this.#clock = clock;
    this.#wake = wake;
    this.#stats = stats;
  }

  get empty(): boolean {
    return this.#waiting.length === 0;
  }

  /** The queued proposals, oldest first. */
  get waiting(): readonly Proposal[] {
    return this.#waiting;
  }

  add(data: Uint8Array, waiter: ProposalWaiter): void {
    this.#waiting.push({ data, waiter });
    this.#bytes += data.length + OVERHEAD_BYTES;
  }

  /** See `Replica.pauseProposals`. */
  pause(owner: string, maxMs: number): void {
    this.#pause ??= { owners: new Set(), timer: this.#clock.after(maxMs, () => this.#endPause()) };
    this.#pause.owners.add(owner);
  }

  resume(owner: string): void {
    if (this.#pause?.owners.delete(owner) && this.#pause.owners.size === 0) this.#endPause();
  }

  #endPause(): void {
    this.#pause?.timer.cancel();
    this.#pause = null;
    this.#wake();
  }

  /**
   * Returns the next batch, or an empty array if it should keep waiting.
   *
   * @param pending Proposals of earlier batches that have not completed.
   * @param appending Whether an append is in flight, or `ProposalGate` waits for those of other groups.
   */
  take(pending: number, appending: boolean): Proposal[] {
    if (this.empty || this.#pause !== null) return [];
    this.#concurrency = Math.max(this.#concurrency, this.#waiting.length + pending);
    if (this.#bytes < MAX_BATCH_BYTES && (appending || this.#linger())) return [];
    this.#updateBackoff();
    this.#previousConcurrency = this.#concurrency;
    this.#concurrency = this.#waiting.length + pending;
    return this.drain();
  }

  /** Returns true if the batch should wait for more proposals. */
  #linger(): boolean {
    const concurrency = Math.max(this.#concurrency, this.#previousConcurrency);
    if (concurrency < MIN_CONCURRENCY || this.#waiting.length >= concurrency) return false;
    if (this.#skips > 0 || this.#lingerTimedOut) return false;
    this.#lingerTimer ??= this.#clock.after(LINGER_MS, () => {
      this.#lingerTimer = null;
      this.#lingerTimedOut = true;
      this.#wake();
    });
    return true;
  }

  #updateBackoff(): void {
    if (this.#lingerTimedOut) {
      this.#skips = this.#nextSkips;
      this.#nextSkips = Math.min(4 * this.#nextSkips, MAX_SKIPS);
    } else if (this.#lingerTimer !== null) this.#nextSkips = Math.max(1, this.#nextSkips / 2);
    else if (this.#skips > 0) this.#skips--;
  }

  rejectAll(reason: ProposalRejection): void {
    this.#stats.failedProposals[reason] += this.#waiting.length;
    for (const { waiter } of this.drain()) waiter.rejected(reason);
  }

  /** Removes and returns all queued proposals. */
  drain(): Proposal[] {
    this.#lingerTimer?.cancel();
    this.#lingerTimer = null;
    this.#lingerTimedOut = false;
    const drained = this.#waiting;
    this.#waiting = [];
    this.#bytes = 0;
    return drained;
  }
}
