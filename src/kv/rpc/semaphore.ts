/**
 * Work of which only so much is done at a time, in the order in which it came. All at once, each piece would take as long as all together: where
 * that is longer than anybody waits, nobody would get anything, and all would ask again (F44).
 */
import type { Clock } from '../../raft/index.js';

interface Waiting {
  readonly untilMs: number;
  readonly begin: (inTime: boolean) => void;
}

export class Semaphore {
  readonly #clock: Pick<Clock, 'monotonicMs'>;
  readonly #max: number;
  readonly #waiting: Waiting[] = [];
  #taken = 0;

  constructor(clock: Pick<Clock, 'monotonicMs'>, max: number) {
    this.#clock = clock;
    this.#max = max;
  }

  /** What the work comes to. null: it was not begun, for its turn came later than `patienceMs` from now. `waited`: it did not begin at once. */
  take<T>(patienceMs: number, work: (waited: boolean) => Promise<T>): Promise<T | null> {
    if (this.#taken < this.#max) {
      this.#taken++;
      return this.#run(work(false));
    }
    const untilMs = this.#clock.monotonicMs() + patienceMs;
    return new Promise((resolve) => {
      this.#waiting.push({ untilMs, begin: (inTime) => resolve(inTime ? this.#run(work(true)) : null) });
    });
  }

  #run<T>(work: Promise<T>): Promise<T> {
    const end = (): void => this.#next();
    work.then(end, end);
    return work;
  }

  #next(): void {
    const nowMs = this.#clock.monotonicMs();
    for (let next = this.#waiting.shift(); next !== undefined; next = this.#waiting.shift()) {
      const inTime = next.untilMs >= nowMs;
      next.begin(inTime);
      if (inTime) return;
    }
    this.#taken--;
  }
}
