/** Promise wrappers for Raft proposals, read barriers and timers. Hot paths use the callback interfaces instead. */
import type { Clock, Replica } from '../../../raft/index.js';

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

/** Resolves to true once the applied state can serve a linearizable read, or to false on rejection or timeout. */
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

/** Settles like `promise`, or resolves to `fallback` after `timeoutMs`. */
export function withTimeout<T, L>(clock: Clock, promise: Promise<T>, timeoutMs: number, fallback: L): Promise<T | L> {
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

export const delay = (clock: Pick<Clock, 'after'>, delayMs: number): Promise<void> =>
  new Promise((resolve) => {
    clock.after(delayMs, resolve);
  });
