/** Promise wrappers for Raft proposals and timers. Hot paths use the callback interfaces instead. */
import type { Clock, Replica } from '../../../raft/index.ts';

export type ProposalOutcome =
  | { readonly kind: 'applied'; readonly result: unknown; readonly index: number }
  | { readonly kind: 'rejected' }
  | { readonly kind: 'unknown' };

export function propose(replica: Replica, data: Uint8Array): Promise<ProposalOutcome> {
  return new Promise((resolve) => {
    replica.propose(data, {
      applied: (result, index) => resolve({ kind: 'applied', result, index }),
      rejected: () => resolve({ kind: 'rejected' }),
      unknown: () => resolve({ kind: 'unknown' }),
    });
  });
}

/** Settles like `promise`, or resolves to `fallback` after `timeoutMs`. */
export function withTimeout<T, L>(
  clock: Pick<Clock, 'after'>,
  promise: Promise<T>,
  timeoutMs: number,
  fallback: L,
): Promise<T | L> {
  return new Promise((resolve, reject) => {
    const timer = clock.after(timeoutMs, () => resolve(fallback));
    promise.then(
      (value) => {
        timer.cancel();
        resolve(value);
      },
      (error: unknown) => {
        timer.cancel();
        reject(error);
      },
    );
  });
}

/**
 * Waits for an event that applying entries causes. Resolves to true when `subscribe` reports it, or to false after
 * `timeoutMs`. Also resolves to false as soon as the replica halts, so that the request can move to another replica.
 * @param subscribe returns a function to unsubscribe
 */
export function awaitApplied(
  clock: Clock,
  replica: Pick<Replica, 'halted' | 'onHalt'>,
  timeoutMs: number,
  subscribe: (listener: () => void) => () => void,
): Promise<boolean> {
  if (replica.halted) return Promise.resolve(false);
  return new Promise((resolve) => {
    const settle = (hasOccurred: boolean): void => {
      timer.cancel();
      for (const unsubscribe of subscriptions) unsubscribe();
      resolve(hasOccurred);
    };
    const timer = clock.after(timeoutMs, () => settle(false));
    const subscriptions = [subscribe(() => settle(true)), replica.onHalt(() => settle(false))];
  });
}

export const delay = (clock: Pick<Clock, 'after'>, delayMs: number): Promise<void> =>
  new Promise((resolve) => {
    clock.after(delayMs, resolve);
  });
