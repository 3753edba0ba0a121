/** A `Clock` on the test runner's own time, where a test is about bytes and not about time. */
import type { Clock } from '../../../src/raft/index.js';

export const realTimeClock = (): Clock => ({
  monotonicMs: () => performance.now(),
  wallMs: () => performance.now(),
  after: (delayMs, run) => {
    const timer = setTimeout(run, delayMs);
    return { cancel: () => clearTimeout(timer) };
  },
  soon: (run) => {
    setImmediate(run);
  },
});
