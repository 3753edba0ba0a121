/** Calls of operators that may still have an effect: a plan must not begin when all has been found to be at rest. */
import type { SimScheduler } from '../../../support/clock.js';

interface Call {
  /** Whoever was asked has given it up by then; or has died, and never says so. */
  readonly untilMs: number;
  over: boolean;
}

export class OpenCalls {
  readonly #scheduler: Pick<SimScheduler, 'nowMs'>;
  #calls: Call[] = [];

  constructor(scheduler: Pick<SimScheduler, 'nowMs'>) {
    this.#scheduler = scheduler;
  }

  /** The answer, as it is. */
  async track<T>(answer: Promise<T>, timeoutMs: number): Promise<T> {
    const call = { untilMs: this.#scheduler.nowMs + timeoutMs, over: false };
    this.#calls.push(call);
    try {
      return await answer;
    } finally {
      call.over = true;
    }
  }

  get none(): boolean {
    this.#calls = this.#calls.filter(({ untilMs, over }) => !over && untilMs > this.#scheduler.nowMs);
    return this.#calls.length === 0;
  }
}
