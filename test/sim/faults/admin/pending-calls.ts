/** Tracks admin calls that may still take effect, so that no plan starts after the cluster is declared quiescent. */
import type { SimScheduler } from '../../../support/clock.ts';

interface Call {
  /** By this time the node has either timed the call out or died. */
  readonly untilMs: number;
  finished: boolean;
}

export class PendingCalls {
  readonly #scheduler: Pick<SimScheduler, 'nowMs'>;
  #calls: Call[] = [];

  constructor(scheduler: Pick<SimScheduler, 'nowMs'>) {
    this.#scheduler = scheduler;
  }

  /** Tracks the call and passes its result through. */
  async track<T>(result: Promise<T>, timeoutMs: number): Promise<T> {
    const call = { untilMs: this.#scheduler.nowMs + timeoutMs, finished: false };
    this.#calls.push(call);
    try {
      return await result;
    } finally {
      call.finished = true;
    }
  }

  get none(): boolean {
    this.#calls = this.#calls.filter(({ untilMs, finished }) => !finished && untilMs > this.#scheduler.nowMs);
    return this.#calls.length === 0;
  }
}
