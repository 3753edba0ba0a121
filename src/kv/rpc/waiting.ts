/** Promises over the runtime's waiters and the clock, for paths that are not hot. */
import type { Clock, Replica } from '../../raft/index.js';

export type ProposalOutcome =
  | { readonly kind: 'applied'; readonly result: unknown; readonly index: number }
  | { readonly kind: 'refused' }
  | { readonly kind: 'unknown' };

export function propose(replica: Replica, data: Uint8Array): Promise<ProposalOutcome> {
  return new Promise((resolve) => {
    replica.propose(data, {
      applied: (result, index) => resolve({ kind: 'applied', result, index }),
      rejected: () => resolve({ kind: 'refused' }),
      unknown: () => resolve({ kind: 'unknown' }),
    });
  });
}

/** Resolves to true once the applied state is linearizable for a read that begins now; false if that cannot be had here. */
export function readBarrier(replica: Replica, clock: Clock, timeoutMs: number): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = clock.after(timeoutMs, () => resolve(false));
    const settle = (ok: boolean) => {
      timer.cancel();
      resolve(ok);
    };
    replica.read({ ready: () => settle(true), rejected: () => settle(false) });
  });
}

/**
 * Whether something that came to nothing had all its time: timers count from when the present turn of the event loop began, and may end
 * that much too early.
 */
export const timedOut = (tookMs: number, limitMs: number): boolean => tookMs >= 0.9 * limitMs;

/** What the promise says, or `late` once the time is over; a rejection passes. Leaves no timer behind. */
export function withTimeout<T, L>(clock: Clock, promise: Promise<T>, timeoutMs: number, late: L): Promise<T | L> {
  return new Promise((resolve, reject) => {
    const timer = clock.after(timeoutMs, () => resolve(late));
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

export const delay = (clock: Clock, delayMs: number): Promise<void> =>
  new Promise((resolve) => {
    clock.after(delayMs, resolve);
  });
