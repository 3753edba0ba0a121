/** Lets threads that work in the background yield to those that serve requests. See docs/design/storage.md. */
import { getPriority, setPriority } from 'node:os';

/**
 * What is added to the nice value of the process. On a busy core, it leaves a thread a third of another thread's time.
 * Writes wait for compaction when the memtable is full, so with 10 a saturated node stalls for seconds.
 */
const NICE_INCREMENT = 5;
const MAX_NICE = 19;

/**
 * Permanently lowers the priority of a thread. Does nothing outside Linux: other systems would lower the whole process.
 * @param threadId the kernel's id of the thread, or 0 for the calling thread
 */
export function lowerPriority(threadId = 0): void {
  try {
    if (process.platform === 'linux')
      setPriority(threadId, Math.min(MAX_NICE, getPriority(process.pid) + NICE_INCREMENT));
  } catch {
    // A sandbox may forbid the call. That only costs latency.
  }
}
