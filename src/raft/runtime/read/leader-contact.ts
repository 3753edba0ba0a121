/**
 * Tracks a replica's last contact with its leader and the resulting bound on staleness (docs/design/raft.md, "Stale
 * reads"). Times come from `PauseDetector` and are lower bounds on when a message was sent.
 */
import type { Index, RaftCore } from '../../core/index.ts';
import { Freshness } from './freshness.ts';
import type { PauseDetector } from './pause-detector.ts';

export class LeaderContact {
  readonly #core: RaftCore;
  readonly #pauseDetector: PauseDetector;
  readonly #freshness = new Freshness();
  /** Last contact with the leader or, on the leader, with a quorum. */
  #seenMs = Number.NEGATIVE_INFINITY;

  constructor(core: RaftCore, pauseDetector: PauseDetector) {
    this.#core = core;
    this.#pauseDetector = pauseDetector;
  }

  /** Records a message from the leader. */
  seen(): void {
    this.#seenMs = this.#pauseDetector.asOfMs();
  }

  /** Records a heartbeat of the current term: at `asOfMs`, nothing past `bound` was committed. */
  heartbeat(bound: Index, asOfMs: number): void {
    this.#freshness.note(bound, asOfMs, this.#core.appliedIndex);
  }

  /**
   * Records when a quorum last confirmed this leader, which may have been deposed since. Votes count as of the start of
   * the candidacy, because they may have been delayed.
   */
  noteConfirmed(): void {
    const atMs = this.#pauseDetector.asOfMs(this.#core.ticksSinceConfirmed());
    this.#seenMs = Math.max(this.#seenMs, atMs);
    this.#freshness.note(this.#core.commitBound, atMs, this.#core.appliedIndex);
  }

  /** Time since the last contact, or Infinity. */
  ageMs(): number {
    return this.#pauseDetector.nowMs() - this.#seenMs;
  }

  /** Upper bound on the age of the applied state, or Infinity. */
  stalenessMs(): number {
    return this.#pauseDetector.nowMs() - this.#freshness.asOfMs(this.#core.appliedIndex);
  }
}
