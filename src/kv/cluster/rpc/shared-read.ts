/** Lets any number of callers share reads that run one at a time, so that clients cannot multiply their load. */
import type { Clock } from '../../../raft/index.js';
import { delay } from './waiting.js';

/**
 * Returns a function that resolves to the result of a `read` that began after the call.
 * @param gapMs the pause after each read
 * @param read must not reject
 */
export function sharedRead<T>(clock: Pick<Clock, 'after'>, gapMs: number, read: () => Promise<T>): () => Promise<T> {
  let idle = Promise.resolve();
  let next: Promise<T> | null = null;
  return () => {
    if (next === null) {
      next = idle.then(() => {
        next = null;
        return read();
      });
      idle = next.then(() => delay(clock, gapMs));
    }
    return next;
  };
}
