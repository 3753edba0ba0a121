/** What answers to reads take of a turn: one for all replicas of a host, since they share its turns. */
import type { Clock } from '../../ports.js';

/**
 * So long a turn may be busy with answers; the rest have the next ones. To read a value of a MiB and to pass it on takes milliseconds: where
 * hundreds are asked for at once, heartbeats would wait for all of them, and every group that this node leads would elect another leader (F44).
 */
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

  /** Answers are given from now on. */
  begin(): void {
    this.#sinceMs = this.#clock.monotonicMs();
  }

  /** One has been given. */
  charge(): void {
    const nowMs = this.#clock.monotonicMs();
    this.#spentMs += nowMs - this.#sinceMs;
    this.#sinceMs = nowMs;
  }
}
