/**
 * When this replica last knew that its leader leads, be it itself, and what that says about the age of the applied state (README,
 * "How old a state is"). Times are of the node's pulse: of when what was heard was sent at the earliest.
 */
import type { Index, RaftCore } from '../../core/index.js';
import { Freshness } from './freshness.js';
import type { PauseDetector } from './pause-detector.js';

export class LeaderContact {
  readonly #core: RaftCore;
  readonly #pulse: PauseDetector;
  readonly #freshness = new Freshness();
  /** On a leader: when a quorum confirmed it. */
  #seenMs = Number.NEGATIVE_INFINITY;

  constructor(core: RaftCore, pulse: PauseDetector) {
    this.#core = core;
    this.#pulse = pulse;
  }

  /** Something came from it. */
  seen(): void {
    this.#seenMs = this.#pulse.asOfMs();
  }

  /** A heartbeat of the present term, sent after `asOfMs`: beyond `bound` its leader had committed nothing then. */
  heartbeat(bound: Index, asOfMs: number): void {
    // From a leader of a version that does not tell: what we know to be committed.
    const { commit, appliedIndex } = this.#core;
    this.#freshness.note(bound > 0 ? bound : commit, asOfMs, appliedIndex);
  }

  /**
   * A leader is no fresher than the last answers of a quorum: it may have been paused, and deposed meanwhile. Votes are such answers, and may
   * have been under way since its candidacy began.
   */
  noteConfirmed(): void {
    const atMs = this.#pulse.asOfMs(this.#core.ticksSinceConfirmed());
    this.#seenMs = Math.max(this.#seenMs, atMs);
    this.#freshness.note(this.#core.commitBound, atMs, this.#core.appliedIndex);
  }

  /** Milliseconds since then; Infinity if never. */
  ageMs(): number {
    return this.#pulse.nowMs() - this.#seenMs;
  }

  /** How old the applied state may be; Infinity where nothing is known. */
  stalenessMs(): number {
    return this.#pulse.nowMs() - this.#freshness.asOfMs(this.#core.appliedIndex);
  }
}
