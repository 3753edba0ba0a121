/**
 * Converts the deadline of a write for its way to another node. The write can wait in a socket or a paused process for
 * any time, so it carries a point in cluster time instead of a duration. See docs/design/time.md.
 *
 * The nodes' copies of the cluster time differ, by any amount while one is not synced. The sender therefore states the
 * deadline on the receiver's copy, as far as that is certain to have advanced. An error then makes the receiver reject
 * a write too early, which the sender corrects and retries, and never accept a write that has timed out.
 */
import type { NodeId } from '../../../raft/index.ts';

/** How far apart two synced copies can be, and so how far a correction moves one. */
const CLOCK_ERROR_MS = 250;
/** At most this share of a write's remaining time is given up to allow for such a correction. */
const MAX_MARGIN_SHARE = 1 / 8;
/** How fast two monotonic clocks are assumed to drift apart. */
export const MAX_DRIFT = 0.001;
const READING_TTL_MS = 10_000;
/** Covers the wait for a sender's next heartbeat, and the timeouts that are too short to get the whole margin. */
const SETBACK_TTL_MS = 3_000;

interface LocalClock {
  monotonicMs(): number;
  /** This node's copy of the cluster time. */
  nowMs(): number;
}

export class WriteDeadlines {
  readonly #clock: LocalClock;
  /** `baseMs` is a lower bound on the peer's copy minus the local monotonic clock, as of `atMs`. */
  readonly #readings = new Map<NodeId, { readonly baseMs: number; readonly atMs: number }>();
  /** The recent corrections that have moved this node's copy back. `untilMs` is monotonic. */
  #setbacks: { readonly ms: number; readonly untilMs: number }[] = [];

  constructor(clock: LocalClock) {
    this.#clock = clock;
  }

  /** Records the cluster time in a peer's response that has just arrived. */
  observe(peer: NodeId, clusterMs: number, roundTripMs: number): void {
    const atMs = this.#clock.monotonicMs();
    const lowMs = clusterMs - atMs;
    const earlierMs = this.#baseMs(peer, atMs) ?? lowMs;
    // A slow response gives a loose bound, which would fail writes with a short timeout. Keep the earlier bound unless
    // the response contradicts it.
    this.#readings.set(peer, { baseMs: earlierMs > lowMs + roundTripMs ? lowMs : Math.max(earlierMs, lowMs), atMs });
  }

  #baseMs(peer: NodeId, nowMs: number): number | undefined {
    const reading = this.#readings.get(peer);
    if (reading === undefined || nowMs - reading.atMs > READING_TTL_MS) return undefined;
    return reading.baseMs - MAX_DRIFT * (nowMs - reading.atMs);
  }

  /** Converts a monotonic deadline to whole milliseconds of the peer's cluster time. */
  forPeer(peer: NodeId, deadlineMs: number): number {
    const nowMs = this.#clock.monotonicMs();
    // There is no reading of a peer that is reached through a relay, or over a link too slow for heartbeats.
    const baseMs = this.#baseMs(peer, nowMs) ?? this.#clock.nowMs() - nowMs - CLOCK_ERROR_MS;
    const marginMs = Math.min(CLOCK_ERROR_MS, MAX_MARGIN_SHARE * Math.max(0, deadlineMs - nowMs));
    return Math.max(0, Math.floor(deadlineMs + baseMs - marginMs));
  }

  /** Call when this node's copy is moved back by `ms`. */
  onSetback(ms: number): void {
    const nowMs = this.#clock.monotonicMs();
    this.#setbacks = [
      ...this.#setbacks.filter(({ untilMs }) => untilMs > nowMs),
      { ms, untilMs: nowMs + SETBACK_TTL_MS },
    ];
  }

  /**
   * The time by which this node judges deadlines, and which it reports in a rejection. It ignores recent setbacks of the
   * copy: a sender may not have seen them yet, and the margin of a short timeout does not cover them.
   */
  nowMs(): number {
    const nowMs = this.#clock.monotonicMs();
    const setbackMs = this.#setbacks.reduce((sum, { ms, untilMs }) => (untilMs > nowMs ? sum + ms : sum), 0);
    return this.#clock.nowMs() + Math.min(CLOCK_ERROR_MS, Math.ceil(setbackMs));
  }

  /** Converts a deadline that a peer has sent to the monotonic clock. */
  fromPeer(deadlineMs: number): number {
    return deadlineMs - this.nowMs() + this.#clock.monotonicMs();
  }
}
