/**
 * Bounds the age of incoming messages across process pauses and host suspends.
 *
 * Messages that sat in socket buffers during a pause look new. A message is therefore dated to the last tick or, for
 * one heartbeat interval after a late tick, to the tick before the pause.
 *
 * Times are monotonic time plus all detected clock jumps, because the monotonic clock stops during a suspend. Setting
 * the wall clock thus makes replicas look stale for a few heartbeats.
 */
import type { Clock } from '../../ports.ts';
import { TICKS_PER_HEARTBEAT } from '../context/environment.ts';
import { ClockJumpDetector } from './clock-jump-detector.ts';

/** Ticks of history. Longer than any reasonable election timeout. */
const HISTORY = 256;

export class PauseDetector {
  readonly #clock: Clock;
  readonly #lateMs: number;
  /** Times of the ticks that span the last heartbeat interval. */
  readonly #ticks: number[];
  /** Ring buffer of `asOfMs` values, indexed by tick number. */
  readonly #asOf = new Array<number>(HISTORY).fill(Number.NEGATIVE_INFINITY);
  #count = 0;
  readonly #jumps: ClockJumpDetector;
  /** Sum of all detected clock jumps. */
  #jumpedMs = 0;

  constructor(clock: Clock, heartbeatMs: number) {
    this.#clock = clock;
    this.#lateMs = heartbeatMs;
    this.#jumps = new ClockJumpDetector(clock);
    this.#ticks = [clock.monotonicMs()];
    this.#asOf[0] = this.#ticks[0]!;
  }

  /** Monotonic time that includes suspends. Not comparable with `Clock` times. */
  nowMs(): number {
    const monotonicMs = this.#clock.monotonicMs();
    this.#jumpedMs += this.#jumps.poll(monotonicMs);
    return monotonicMs + this.#jumpedMs;
  }

  tick(): void {
    const ticks = this.#ticks;
    ticks.push(this.nowMs());
    if (ticks.length > TICKS_PER_HEARTBEAT + 1) ticks.shift();
    let asOfMs = ticks.at(-1)!;
    // Use the tick before the earliest gap.
    for (let i = ticks.length - 1; i > 0; i--) if (ticks[i]! - ticks[i - 1]! > this.#lateMs) asOfMs = ticks[i - 1]!;
    this.#count++;
    this.#asOf[this.#count % HISTORY] = asOfMs;
  }

  /** True on the ticks at which all leaders on the node send heartbeats, so that they share one frame per peer. */
  get isHeartbeatTick(): boolean {
    return this.#count % TICKS_PER_HEARTBEAT === 0;
  }

  /** Approximate lower bound on the send time of messages received since `ticksAgo` ticks before the last. */
  asOfMs(ticksAgo = 0): number {
    if (ticksAgo >= HISTORY || ticksAgo > this.#count) return Number.NEGATIVE_INFINITY;
    return this.#asOf[(this.#count - ticksAgo) % HISTORY]!;
  }
}
