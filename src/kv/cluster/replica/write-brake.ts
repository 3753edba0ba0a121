/**
 * Slows the writes to slots whose copy cannot keep up with them, by queueing them on the leader and releasing them
 * together. A client that waits for its responses then writes once per interval. No write is rejected.
 */
import type { Clock, Timer } from '../../../raft/index.js';
import { containsSlot, type MoveId, type SlotRanges } from '../../../shardctrl/index.js';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.js';

/** A write delay expires unless it is renewed within this time, because the move's driver may have crashed. */
const LEASE_MS = 3_000;
/** Once this many writes are waiting, all are released early, which bounds their memory. */
const MAX_DELAYED = 4_096;

interface Limit {
  readonly slots: SlotRanges;
  readonly delayMs: number;
  readonly lease: Timer;
}

export class WriteBrake {
  readonly #clock: Clock;
  readonly #limits = new Map<MoveId, Limit>();
  /** One queue for all limits keeps the writes in order. */
  readonly #delayed: ((isFresh: boolean) => void)[] = [];
  #delayedSinceWallMs = 0;
  #timer: Timer | null = null;
  #isReleasing = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Delays writes to the move's slots by up to `delayMs`. 0 ends the limit. */
  set(move: MoveId, slots: SlotRanges, delayMs: number): void {
    this.#limits.get(move)?.lease.cancel();
    if (delayMs > 0) {
      this.#limits.set(move, { slots, delayMs, lease: this.#clock.after(LEASE_MS, () => this.set(move, slots, 0)) });
    } else if (this.#limits.delete(move)) {
      this.#release();
    }
  }

  /** Returns the delay in ms for a write to the slot. 0 during a release, so that no write is delayed twice. */
  delayOf(slot: number): number {
    if (this.#limits.size === 0 || this.#isReleasing) return 0;
    for (const { slots, delayMs } of this.#limits.values()) if (containsSlot(slots, slot)) return delayMs;
    return 0;
  }

  /** Calls `resume` once. `isFresh` is false if the host was suspended for so long that the write must be dropped. */
  delay(delayMs: number, resume: (isFresh: boolean) => void): void {
    if (this.#delayed.push(resume) === 1) {
      this.#delayedSinceWallMs = this.#clock.wallMs();
      this.#timer = this.#clock.after(delayMs, () => this.#release());
    }
    if (this.#delayed.length >= MAX_DELAYED) this.#release();
  }

  #release(): void {
    this.#timer?.cancel();
    const isFresh = this.#clock.wallMs() - this.#delayedSinceWallMs <= MAX_REQUEST_AGE_MS;
    this.#isReleasing = true;
    for (const resume of this.#delayed.splice(0)) resume(isFresh);
    this.#isReleasing = false;
  }
}
