/** The real implementations of the clock, randomness and event loop ports. */
import { performance } from 'node:perf_hooks';
import type { Clock, Random, Timer } from '../../raft/index.ts';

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
  // A `Set` would keep the callbacks of finished timers alive (docs/design/raft.md, "Garbage collection").
  const pending: { readonly timer: Timer; at: number }[] = [];
  let closed = false;
  return {
    ...systemClock,
    after(delayMs, run) {
      if (closed) return { cancel() {} };
      const forget = (): void => {
        if (pending[entry.at] !== entry) return;
        const last = pending.pop()!;
        if (last === entry) return;
        pending[entry.at] = last;
        last.at = entry.at;
      };
      const timer = after(delayMs, () => {
        forget();
        run();
      });
      const entry = { timer, at: pending.length };
      pending.push(entry);
      return {
        cancel() {
          forget();
          timer.cancel();
        },
      };
    },
    close() {
      closed = true;
      for (const { timer } of pending.splice(0)) timer.cancel();
    },
  };
}

/** Total time that the event loop has been busy. */
export const systemBusyMs = (): number => performance.eventLoopUtilization().active;

export const systemRandom: Random = { next: () => Math.random() };
