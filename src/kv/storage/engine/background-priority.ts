/** Lets threads that work in the background yield to those that serve requests. See docs/design/throttle.md. */
import { getPriority, setPriority } from 'node:os';

/**
 * What is added to the nice value of the process. On a busy core, 5 leaves a thread a third of another thread's time,
 * and 10 a tenth. With the lowest priority, requests would stall for seconds when they have to wait for such a thread.
 */
const NICE_INCREMENTS = {
  compaction: 10,
  /** A repair waits for it. */
  tableCheck: 5,
  /** Any lower, and a saturated node would run slowly for a long time after its start, until its code is optimised. */
  v8: 5,
} as const;
const MAX_NICE = 19;

/**
 * Permanently lowers the priority of a thread. Does nothing outside Linux: other systems would lower the whole process.
 * @param threadId the kernel's id of the thread, or 0 for the calling thread
 */
export function lowerPriority(work: keyof typeof NICE_INCREMENTS, threadId = 0): void {
  try {
    if (process.platform === 'linux')
      setPriority(threadId, Math.min(MAX_NICE, getPriority(process.pid) + NICE_INCREMENTS[work]));
  } catch {
    // A sandbox may forbid the call. That only costs latency.
  }
}
