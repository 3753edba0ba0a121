/** Limits the time that all replicas of a node spend serving reads in one turn. */
import type { Clock } from '../../ports.ts';

/** Without a limit, hundreds of 1 MiB reads would delay heartbeats long enough to trigger elections. */
const TURN_MS = 20;

export class ReadBudget {
  readonly #clock: Pick<Clock, 'monotonicMs'>;
  #spentMs = 0;
  #sinceMs = 0;

  constructor(clock: Pick<Clock, 'monotonicMs'>) {
    this.#clock = clock;
  }

  reset(): void {
    this.#spentMs = 0;
  }

  get exhausted(): boolean {
    return this.#spentMs >= TURN_MS;
  }

  /** Starts timing. */
  begin(): void {
    this.#sinceMs = this.#clock.monotonicMs();
  }

  /** Charges the time since the last `begin` or `charge`. */
  charge(): void {
    const nowMs = this.#clock.monotonicMs();
    this.#spentMs += nowMs - this.#sinceMs;
    this.#sinceMs = nowMs;
  }
}
