/**
 * Limits concurrency. Without a limit, overload slows all tasks equally until every one times out and is retried; with
 * one, the tasks that start still finish. Clients take turns, and each one's tasks start in order.
 */
import type { Clock } from '../../../raft/index.js';

interface Waiter {
  readonly deadlineMs: number;
  readonly resume: (inTime: boolean) => void;
}

export class Semaphore {
  readonly #clock: Pick<Clock, 'monotonicMs'>;
  readonly #max: number;
  /** Non-empty, and in the order in which the clients are served. */
  readonly #queues = new Map<string, Waiter[]>();
  #active = 0;

  constructor(clock: Pick<Clock, 'monotonicMs'>, max: number) {
    this.#clock = clock;
    this.#max = max;
  }

  /** Runs `work` when a permit is free. Resolves to null, without running it, if that took longer than `maxWaitMs`. */
  run<T>(client: string, maxWaitMs: number, work: (waited: boolean) => Promise<T>): Promise<T | null> {
    if (this.#active < this.#max) {
      this.#active++;
      return this.#releaseAfter(work(false));
    }
    const deadlineMs = this.#clock.monotonicMs() + maxWaitMs;
    return new Promise((resolve) => {
      const queue = this.#queues.get(client) ?? [];
      this.#queues.set(client, queue);
      queue.push({ deadlineMs, resume: (inTime) => resolve(inTime ? this.#releaseAfter(work(true)) : null) });
    });
  }

  #releaseAfter<T>(work: Promise<T>): Promise<T> {
    const release = (): void => this.#release();
    work.then(release, release);
    return work;
  }

  #release(): void {
    const nowMs = this.#clock.monotonicMs();
    for (const [client, queue] of this.#queues) {
      const next = queue.shift()!;
      this.#queues.delete(client);
      if (queue.length > 0) this.#queues.set(client, queue);
      const inTime = next.deadlineMs >= nowMs;
      next.resume(inTime);
      if (inTime) return;
    }
    this.#active--;
  }
}
