/** Lets concurrent callers share one expensive read, so that its load does not grow with the number of clients. */
import type { Clock } from '../../../raft/index.ts';
import { delay } from './waiting.ts';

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
