/**
 * Detects a learner that is stuck or lagging, from its leader's periodic progress reports. There is no limit on total
 * time, because a large snapshot over a slow link may take arbitrarily long.
 */

import type { LearnerProgress } from '../model/member-change.ts';

/** Longer gaps between reports, for example while the group has no leader, do not count against the learner. */
const MAX_REPORT_GAP_MS = 2_000;
/** After this many consecutive snapshot restarts, snapshot frames no longer count as progress. */
const MAX_SNAPSHOT_RESTARTS = 5;

export class LearnerMonitor {
  #previous: LearnerProgress | null = null;
  #term = 0;
  #reportedMs: number | null = null;
  /** Observed time: the sum of the capped gaps between reports. The times below use this clock. */
  #observedMs = 0;
  #receivedMs = 0;
  #matchedMs = 0;
  #gainedMs = 0;
  #minBehind = Number.POSITIVE_INFINITY;
  #maxFrames = 0;
  #restarts = 0;

  record(progress: LearnerProgress, term: number, nowMs: number): void {
    this.#observedMs += Math.min(MAX_REPORT_GAP_MS, nowMs - (this.#reportedMs ?? nowMs));
    this.#reportedMs = nowMs;
    const before = this.#previous;
    this.#previous = progress;
    // A new leader restarts progress tracking and the snapshot.
    if (before === null || term !== this.#term) this.#reset(term);
    else {
      if (progress.match > before.match) {
        this.#receivedMs = this.#matchedMs = this.#observedMs;
        this.#restarts = 0;
      } else if (progress.frames < before.frames) this.#restarts++;
      if (progress.frames > before.frames) this.#receivedMs = this.#observedMs;
    }
    // The learner has caught up, so it is not what delays the change.
    if (progress.behind === 0) this.#receivedMs = this.#matchedMs = this.#gainedMs = this.#observedMs;
    if (progress.behind < this.#minBehind || progress.frames > this.#maxFrames) this.#gainedMs = this.#observedMs;
    this.#minBehind = Math.min(this.#minBehind, progress.behind);
    this.#maxFrames = Math.max(this.#maxFrames, progress.frames);
  }

  #reset(term: number): void {
    this.#term = term;
    this.#receivedMs = this.#matchedMs = this.#gainedMs = this.#observedMs;
    this.#minBehind = Number.POSITIVE_INFINITY;
    this.#maxFrames = this.#restarts = 0;
  }

  /** True if the learner received nothing, or only snapshots that kept restarting, for `timeoutMs`. */
  isStuck(timeoutMs: number): boolean {
    if (this.#observedMs - this.#receivedMs >= timeoutMs) return true;
    return this.#restarts >= MAX_SNAPSHOT_RESTARTS && this.#observedMs - this.#matchedMs >= timeoutMs;
  }

  /** True if the learner's lag has not reached a new low for `timeoutMs`. */
  isLagging(timeoutMs: number): boolean {
    return this.#observedMs - this.#gainedMs >= timeoutMs;
  }
}
