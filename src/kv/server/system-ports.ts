/** The real clock and real chance: adapters of the runtime's ports. */
import { performance } from 'node:perf_hooks';
import type { Clock, Random, Timer } from '../../raft/index.js';

/** `setTimeout` takes more for 1 ms. The time that a copy is given doubles with each failure, and gets there. */
const TIMEOUT_MS_MAX = 2 ** 31 - 1;

function after(delay_ms: number, run: () => void): Timer {
  if (delay_ms > TIMEOUT_MS_MAX) {
    let leg = after(TIMEOUT_MS_MAX, () => {
      leg = after(delay_ms - TIMEOUT_MS_MAX, run);
    });
    return { cancel: () => leg.cancel() };
  }
  const timer = setTimeout(run, delay_ms);
  return { cancel: () => clearTimeout(timer) };
}

export const systemClock: Clock = {
  monotonic_ms: () => performance.now(),
  wall_ms: () => Date.now(),
  after,
  soon: (run) => {
    setImmediate(run);
  },
};

/** Since the process began to wait for events. */
export const systemBusy_ms = (): number => performance.eventLoopUtilization().active;

export const systemRandom: Random = { next: () => Math.random() };
