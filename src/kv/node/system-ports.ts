/** The real clock and real chance: adapters of the runtime's ports. */
import { performance } from 'node:perf_hooks';
import type { Clock, Random, Timer } from '../../raft/index.js';

/** `setTimeout` takes more for 1 ms. The time that a copy is given doubles with each failure, and gets there. */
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

/** Since the process began to wait for events. */
export const systemBusyMs = (): number => performance.eventLoopUtilization().active;

export const systemRandom: Random = { next: () => Math.random() };
