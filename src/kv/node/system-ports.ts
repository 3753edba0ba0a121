/** The real implementations of the clock, randomness and event loop ports. */
import { performance } from 'node:perf_hooks';
import type { Clock, Random, Timer } from '../../raft/index.js';

/** `setTimeout` treats a longer delay as 1 ms. Copy timeouts double after each failure and can exceed this. */
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

function after(delayMs: number, run: () => void): Timer {
  if (delayMs > MAX_TIMEOUT_MS) {
    let current = after(MAX_TIMEOUT_MS, () => {
      current = after(delayMs - MAX_TIMEOUT_MS, run);
    });
    return { cancel: () => current.cancel() };
  }
  const timer = setTimeout(run, delayMs);
  return { cancel: () => clearTimeout(timer) };
}

export const systemClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  after,
  soon: (run) => {
    setImmediate(run);
  },
};

/** The system clock for one node. `close` cancels its timers, so that a stopped node never keeps the process alive. */
export function createNodeClock(): Clock & { close(): void } {
  const pending = new Set<Timer>();
  let closed = false;
  return {
    ...systemClock,
    after(delayMs, run) {
      const cancel = (): void => {
        pending.delete(timer);
        timer.cancel();
      };
      const timer = after(delayMs, () => {
        pending.delete(timer);
        run();
      });
      if (closed) timer.cancel();
      else pending.add(timer);
      return { cancel };
    },
    close() {
      closed = true;
      for (const timer of pending) timer.cancel();
      pending.clear();
    },
  };
}

/** Total time that the event loop has been busy. */
export const systemBusyMs = (): number => performance.eventLoopUtilization().active;

export const systemRandom: Random = { next: () => Math.random() };
