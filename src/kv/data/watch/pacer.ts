/**
 * Limits the events that all watchers together encode in one turn of the event loop. One page of writes can concern
 * thousands of watchers. Serving them all at once would block the node for seconds, and cost it its leaderships.
 */
import type { Clock } from '../../../raft/index.js';

/** Work is measured in encoded characters. A turn takes about 10 ms. */
const TURN_CHARS = 1024 * 1024;
/** The fixed costs of an event, and of the socket write after a watcher has run. */
const EVENT_CHARS = 256;
const WRITE_CHARS = 2_048;

export class Pacer {
  readonly #clock: Pick<Clock, 'soon'>;
  /** In order of arrival. */
  readonly #waiters = new Set<() => void>();
  #spentChars = 0;
  #isRunning = false;

  constructor(clock: Pick<Clock, 'soon'>) {
    this.#clock = clock;
  }

  /** If true, a watcher must await `nextTurn` before it encodes more events. */
  get isSpent(): boolean {
    return this.#spentChars >= TURN_CHARS;
  }

  /** @param isFirst true if the event is the first one of a socket write */
  charge(eventChars: number, isFirst: boolean): void {
    this.#spentChars += eventChars + EVENT_CHARS + (isFirst ? WRITE_CHARS : 0);
  }

  /** Await this directly: the next waiter is resumed one microtask later, unless this one has spent the turn by then. */
  nextTurn(): Promise<void> {
    if (!this.#isRunning) void this.#run();
    return new Promise((resume) => this.#waiters.add(resume));
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    do {
      await new Promise<void>((resolve) => this.#clock.soon(resolve));
      this.#spentChars = 0;
      for (const resume of this.#waiters) {
        if (this.isSpent) break;
        this.#waiters.delete(resume);
        resume();
        await Promise.resolve();
      }
    } while (this.#waiters.size > 0);
    this.#isRunning = false;
  }
}
