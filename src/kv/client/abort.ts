/** Helpers for waiting with an `AbortSignal`. */
import type { ClientClock } from './system-ports.ts';

const listenersBySignal = new WeakMap<AbortSignal, Set<() => void>>();
export const ignore = (): void => {};

/**
 * Calls `run` when the signal aborts, or now if it has. Returns a function that unsubscribes. All subscribers of a
 * signal share one listener, because Node warns of a leak above ten.
 */
export function onAbort(signal: AbortSignal | undefined, run: () => void): () => void {
  if (signal?.aborted) run();
  if (signal === undefined || signal.aborted) return ignore;
  const listeners = listenersBySignal.get(signal) ?? listenTo(signal);
  listeners.add(run);
  return () => listeners.delete(run);
}

function listenTo(signal: AbortSignal): Set<() => void> {
  const listeners = new Set<() => void>();
  listenersBySignal.set(signal, listeners);
  const notify = (): void => {
    for (const run of listeners) run();
  };
  signal.addEventListener('abort', notify, { once: true });
  return listeners;
}

/**
 * Returns a controller that also aborts with any of `parents`. Abort it when done, to unsubscribe. `AbortSignal.any`
 * would need a controller beside it, and the pair costs more for each call.
 */
export function childController(...parents: (AbortSignal | undefined)[]): AbortController {
  const child = new AbortController();
  for (const parent of parents) {
    const unsubscribe = onAbort(parent, () => child.abort(parent?.reason));
    onAbort(child.signal, unsubscribe);
  }
  return child;
}

/** Settles like `work`, or rejects with the signal's reason. Does not stop the work. */
export function abortable<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return work;
  return new Promise((resolve, reject) => {
    const unsubscribe = onAbort(signal, () => reject(signal.reason));
    work.then(resolve, reject).finally(unsubscribe);
  });
}

/**
 * Makes `return()` and `throw()` of a generator abort `abandoned` at once. They would otherwise queue behind a pending
 * `next()`, and keep a connection open until the next value.
 */
export function endingWith<T>(
  generator: AsyncGenerator<T, void, void>,
  abandoned: AbortController,
): AsyncGenerator<T, void, void> {
  for (const method of ['return', 'throw'] as const) {
    const end = generator[method].bind(generator);
    generator[method] = (value: undefined) => {
      abandoned.abort();
      return end(value);
    };
  }
  return generator;
}

/** Resolves after the delay, or rejects with the signal's reason. */
export function sleep(clock: ClientClock, delayMs: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    const timer = clock.after(delayMs, () => {
      unsubscribe();
      resolve();
    });
    const unsubscribe = onAbort(signal, () => {
      timer.cancel();
      reject(signal?.reason);
    });
  });
}
