/**
 * Whether a newcomer gets anywhere, from what its group's leader says of it now and then. Not time counts but progress: a large
 * snapshot over a slow link takes as long as it takes. Only time in which somebody looked counts: a group that had no leader
 * for a while has told nothing.
 */
import type { LearnerProgress } from '../model/member-change.js';

/** The most that one look adds. */
const BETWEEN_LOOKS_MAX_MS = 2_000;
/** Snapshots that began and came to nothing, one after the other: the next one will not come further. */
const ATTEMPTS_MAX = 5;

export class CatchUp {
  #seen: LearnerProgress | null = null;
  #term = 0;
  #lookedMs: number | null = null;
  /** Counts what passed between looks. */
  #nowMs = 0;
  #movedMs = 0;
  #matchedMs = 0;
  #closerMs = 0;
  #leastBehind = Number.POSITIVE_INFINITY;
  #mostFrames = 0;
  #attempts = 0;

  note(seen: LearnerProgress, term: number, nowMs: number): void {
    this.#nowMs += Math.min(BETWEEN_LOOKS_MAX_MS, nowMs - (this.#lookedMs ?? nowMs));
    this.#lookedMs = nowMs;
    const before = this.#seen;
    this.#seen = seen;
    // Another leader begins anew with what it knows, and with its snapshot.
    if (before === null || term !== this.#term) this.#begin(term);
    else {
      if (seen.match > before.match) {
        this.#movedMs = this.#matchedMs = this.#nowMs;
        this.#attempts = 0;
      } else if (seen.frames < before.frames) this.#attempts++;
      if (seen.frames > before.frames) this.#movedMs = this.#nowMs;
    }
    // It has all there is: whatever the change still waits for, it is not this one.
    if (seen.behind === 0) this.#movedMs = this.#matchedMs = this.#closerMs = this.#nowMs;
    if (seen.behind < this.#leastBehind || seen.frames > this.#mostFrames) this.#closerMs = this.#nowMs;
    this.#leastBehind = Math.min(this.#leastBehind, seen.behind);
    this.#mostFrames = Math.max(this.#mostFrames, seen.frames);
  }

  #begin(term: number): void {
    this.#term = term;
    this.#movedMs = this.#matchedMs = this.#closerMs = this.#nowMs;
    this.#leastBehind = Number.POSITIVE_INFINITY;
    this.#mostFrames = this.#attempts = 0;
  }

  /** Nothing has arrived for so long, or nothing but the beginnings of snapshots. */
  isStuck(patienceMs: number): boolean {
    if (this.#nowMs - this.#movedMs >= patienceMs) return true;
    return this.#attempts >= ATTEMPTS_MAX && this.#nowMs - this.#matchedMs >= patienceMs;
  }

  /** It may get something, but the others write as fast. */
  isLagging(patienceMs: number): boolean {
    return this.#nowMs - this.#closerMs >= patienceMs;
  }
}
