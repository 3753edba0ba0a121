/**
 * Limits concurrency. Without a limit, overload slows all tasks equally until every one times out and is retried; with
 * one, the tasks that start still finish. Clients take turns, and each one's tasks start in order.
 */
import type { Deadline } from './deadline.ts';

/** Offers a permit to a waiting task. Returns false if the task's deadline has expired. */
type Waiter = () => boolean;

export class Semaphore {
  readonly #max: number;
  readonly #usesTimers: boolean;
  /** Non-empty, and in the order in which the clients are served. */
  readonly #queues = new Map<string, Set<Waiter>>();
  #active = 0;

  /** @param usesTimers ends each wait at its deadline. Otherwise deadlines are checked only when a task finishes. */
  constructor(max: number, { usesTimers = false } = {}) {
    this.#max = max;
    this.#usesTimers = usesTimers;
  }

  get isIdle(): boolean {
    return this.#active === 0;
  }

  /** Runs `work` when a permit is free. Resolves to null, without running it, if the deadline expires first. */
  run<T>(client: string, deadline: Deadline, work: (waited: boolean) => Promise<T>): Promise<T | null> {
    if (this.#active < this.#max) {
      this.#active++;
      return this.#releaseAfter(work(false));
    }
    return new Promise((resolve) => {
      const queue = this.#queues.get(client) ?? new Set();
      const endWait = (mayRun: boolean): boolean => {
        timer?.cancel();
        queue.delete(waiter);
        if (queue.size === 0) this.#queues.delete(client);
        resolve(mayRun ? this.#releaseAfter(work(true)) : null);
        return mayRun;
      };
      const waiter: Waiter = () => endWait(!deadline.isExpired());
      const timer = this.#usesTimers ? deadline.onExpiry(() => endWait(false)) : null;
      this.#queues.set(client, queue.add(waiter));
    });
  }

  #releaseAfter<T>(work: Promise<T>): Promise<T> {
    const release = (): void => this.#release();
    work.then(release, release);
    return work;
  }

  #release(): void {
    for (const [client, queue] of this.#queues) {
      // Moves the client to the end, where this loop reaches it again if its first waiter has expired.
      this.#queues.delete(client);
      this.#queues.set(client, queue);
      const [offerPermit] = queue;
      if (offerPermit!()) return;
    }
    this.#active--;
  }
}
