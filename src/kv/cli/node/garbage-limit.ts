/**
 * Collects garbage early while the process uses much of its `memory`. V8 lets 32 MiB of young and 64 MiB of old buffers
 * die before it collects them, and the allocator keeps most of the peak. With large values, that alone would take a
 * small node far beyond its setting.
 */
import { existsSync, readFileSync } from 'node:fs';
import { constants, type PerformanceEntry, PerformanceObserver } from 'node:perf_hooks';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

const STATUS_FILE = '/proc/self/status';
/** Below this share of the memory, V8 is left alone. A burst of large reads can fill the rest within a few polls. */
const ACTIVE_SHARE = 1 / 2;
const GARBAGE_SHARE = 1 / 16;
const POLL_MS = { betweenPauses: 5, active: 25, inactive: 250 } as const;
/** After a full collection, the next one waits this many times its CPU time. */
const REST_FACTOR = 4;

const anonymousBytes = (): number => 1_024 * Number(/RssAnon:\s*(\d+)/.exec(readFileSync(STATUS_FILE, 'latin1'))?.[1]);

/** Returns a function that tells whether V8 is between the start of incremental marking and the end of its collection. */
function observeMarking(): () => boolean {
  let isMarking = false;
  const record = (entries: readonly PerformanceEntry[]): void => {
    for (const entry of entries) {
      const { kind } = (entry as PerformanceEntry & { detail: { kind: number } }).detail;
      isMarking = kind === constants.NODE_PERFORMANCE_GC_INCREMENTAL;
    }
  };
  const observer = new PerformanceObserver((list) => record(list.getEntries()));
  observer.observe({ type: 'gc' });
  return () => {
    record(observer.takeRecords());
    return isMarking;
  };
}

/** Runs until the process ends. Does nothing outside Linux. */
export function limitGarbage(memoryBytes: number): void {
  if (!Number.isFinite(memoryBytes) || !existsSync(STATUS_FILE)) return;
  setFlagsFromString('--expose-gc');
  const collect: (options?: { type: 'minor' }) => void = runInNewContext('gc');
  const isMarking = observeMarking();
  /** The least that buffers have taken since the last full collection. */
  let floorBytes = 0;
  let hasTriedMinor = false;
  let restUntilMs = 0;

  /** Returns the delay until the next poll. */
  const collectIfGrown = (): number => {
    const bytes = getHeapStatistics().external_memory;
    floorBytes = Math.min(floorBytes, bytes);
    if (bytes - floorBytes < GARBAGE_SHARE * memoryBytes) {
      hasTriedMinor = false;
    } else if (!hasTriedMinor || performance.now() < restUntilMs) {
      hasTriedMinor = true;
      collect({ type: 'minor' });
    } else if (isMarking()) {
      // A full collection would now finish V8's own and then run another. On a busy host, both pauses together outlast
      // the election timeout. A minor collection causes only the first pause, so heartbeats are sent before the second.
      collect({ type: 'minor' });
      return POLL_MS.betweenPauses;
    } else {
      const before = process.cpuUsage();
      collect();
      floorBytes = bytes;
      hasTriedMinor = false;
      restUntilMs = performance.now() + (REST_FACTOR * process.cpuUsage(before).user) / 1_000;
    }
    return POLL_MS.active;
  };
  const check = (): void => {
    let isActive = false;
    try {
      isActive = anonymousBytes() > ACTIVE_SHARE * memoryBytes;
    } catch {
      // The process is out of file descriptors.
    }
    setTimeout(check, isActive ? collectIfGrown() : POLL_MS.inactive).unref();
  };
  check();
}
