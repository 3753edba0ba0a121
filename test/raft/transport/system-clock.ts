/** Real time and randomness. Timers do not keep the test process alive. */
import type { Clock, Random } from '../../../src/raft/index.ts';

export const systemClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  after(delayMs, run) {
    const timer = setTimeout(run, delayMs);
    timer.unref();
    return { cancel: () => clearTimeout(timer) };
  },
  soon: (run) => void setImmediate(run),
};

export const systemRandom: Random = { next: () => Math.random() };
