/** Measures how long the slots of one batch are frozen. */
import type { LeaderScope } from '../leader-scope.ts';

export class PauseTimer {
  readonly #scope: LeaderScope;
  #startedMs: number | null = null;
  #longestEndedMs = 0;

  constructor(scope: LeaderScope) {
    this.#scope = scope;
  }

  /** True while the slots may be frozen. */
  get isRunning(): boolean {
    return this.#startedMs !== null;
  }

  /** The longest pause of any round, or null if nothing was frozen. */
  get longestMs(): number | null {
    return Math.max(this.#longestEndedMs, this.#elapsedMs) || null;
  }

  start(): void {
    this.#startedMs = this.#scope.clock.monotonicMs();
  }

  /** Records that the slots were not frozen after all. */
  discard(): void {
    this.#startedMs = null;
  }

  /** Records that either shard serves the slots again. Returns the pause, preferring the source's own measurement. */
  end(measuredMs: number | null = null): number {
    const pauseMs = measuredMs ?? this.#elapsedMs;
    if (this.isRunning) this.#scope.pauses?.record(pauseMs);
    this.#longestEndedMs = Math.max(this.#longestEndedMs, pauseMs);
    this.#startedMs = null;
    return pauseMs;
  }

  get #elapsedMs(): number {
    return this.#startedMs === null ? 0 : this.#scope.clock.monotonicMs() - this.#startedMs;
  }
}
