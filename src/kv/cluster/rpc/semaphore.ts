/**
 * FIFO concurrency limiter. Without a limit, overload slows all tasks equally until every one times out and is retried;
 * with one, the tasks that start still finish.
 */
import type { Clock } from '../../../raft/index.js';

interface Waiter {
  readonly deadlineMs: number;
  readonly resume: (inTime: boolean) => void;
}

export class Semaphore {
  readonly #clock: Pick<Clock, 'monotonicMs'>;
  readonly #max: number;
  readonly #queue: Waiter[] = [];
  #active = 0;

  constructor(clock: Pick<Clock, 'monotonicMs'>, max: number) {
    this.#clock = clock;
    this.#max = max;
  }

  /** Runs `work` when a permit is free. Resolves to null, without running it, if that took longer than `maxWaitMs`. */
  run<T>(maxWaitMs: number, work: (waited: boolean) => Promise<T>): Promise<T | null> {
    if (this.#active < this.#max) {
      this.#active++;
      return this.#releaseAfter(work(false));
    }
    const deadlineMs = this.#clock.monotonicMs() + maxWaitMs;
    return new Promise((resolve) => {
      this.#queue.push({ deadlineMs, resume: (inTime) => resolve(inTime ? this.#releaseAfter(work(true)) : null) });
    });
  }

  #releaseAfter<T>(work: Promise<T>): Promise<T> {
    const release = (): void => this.#release();
    work.then(release, release);
    return work;
  }

  #release(): void {
    const nowMs = this.#clock.monotonicMs();
    for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) {
      const inTime = next.deadlineMs >= nowMs;
      next.resume(inTime);
      if (inTime) return;
    }
    this.#active--;
  }
}
