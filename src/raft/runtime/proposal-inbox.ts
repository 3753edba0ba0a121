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
import type { Clock, Timer } from '../ports.js';
import type { ProposalRejection, ProposalWaiter } from './apply/pending-proposals.js';

export interface Proposal {
  readonly data: Uint8Array;
  readonly waiter: ProposalWaiter;
}

/** A batch of this size is released immediately. */
const HELD_BYTES = 256 * 1024;
/** Counted per proposal in addition to its data. */
const OVERHEAD_BYTES = 32;
const GATHER_MS = 2;
/** Lingering does not pay off with fewer concurrent clients. */
const CROWD_MIN = 6;
const AT_ONCE_MAX = 64;

export class ProposalInbox {
  readonly #clock: Clock;
  readonly #wake: () => void;
  #waiting: Proposal[] = [];
  #bytes = 0;
  /** Peak number of outstanding proposals since the last append, and in the interval before it. */
  #crowd = 0;
  #crowdBefore = 0;
  #gathering: Timer | null = null;
  #waitedInVain = false;
  /** Appends that will still skip lingering, and the count to use after the next timeout. */
  #atOnce = 0;
  #nextAtOnce = 1;

  /** `wake` is called when a linger times out and `take` should be called again. */
  constructor(clock: Clock, wake: () => void) {
    this.#clock = clock;
    this.#wake = wake;
  }

  get empty(): boolean {
    return this.#waiting.length === 0;
  }

  add(data: Uint8Array, waiter: ProposalWaiter): void {
    this.#waiting.push({ data, waiter });
    this.#bytes += data.length + OVERHEAD_BYTES;
  }

  /**
   * Returns the next batch, or an empty array if it should keep waiting.
   *
   * @param pending Proposals of earlier batches that have not completed.
   * @param appending Whether an append is in flight.
   */
  take(unanswered: number, appending: boolean): Proposal[] {
    if (this.empty) return [];
    this.#crowd = Math.max(this.#crowd, this.#waiting.length + unanswered);
    if (this.#bytes < HELD_BYTES && (appending || this.#gather())) return [];
    this.#learn();
    this.#crowdBefore = this.#crowd;
    this.#crowd = this.#waiting.length + unanswered;
    return this.drain();
  }

  /** Returns true if the batch should wait for more proposals. */
  #gather(): boolean {
    const crowd = Math.max(this.#crowd, this.#crowdBefore);
    if (crowd < CROWD_MIN || this.#waiting.length >= crowd) return false;
    if (this.#atOnce > 0 || this.#waitedInVain) return false;
    this.#gathering ??= this.#clock.after(GATHER_MS, () => {
      this.#gathering = null;
      this.#waitedInVain = true;
      this.#wake();
    });
    return true;
  }

  #learn(): void {
    if (this.#waitedInVain) {
      this.#atOnce = this.#nextAtOnce;
      this.#nextAtOnce = Math.min(4 * this.#nextAtOnce, AT_ONCE_MAX);
    } else if (this.#gathering !== null) this.#nextAtOnce = Math.max(1, this.#nextAtOnce / 2);
    else if (this.#atOnce > 0) this.#atOnce--;
  }

  refuseAll(reason: ProposalRejection): void {
    for (const { waiter } of this.drain()) waiter.rejected(reason);
  }

  /** Removes and returns all queued proposals. */
  drain(): Proposal[] {
    this.#gathering?.cancel();
    this.#gathering = null;
    this.#waitedInVain = false;
    const drained = this.#waiting;
    this.#waiting = [];
    this.#bytes = 0;
    return drained;
  }
}
