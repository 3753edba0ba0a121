/**
 * Collects garbage early while the process uses much of its `memory`. V8 lets 32 MiB of young and 64 MiB of old buffers
 * die before it collects them, and the allocator keeps most of the peak. With large values, that alone would take a
 * small node far beyond its setting.
 */
import { existsSync, readFileSync } from 'node:fs';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

const STATUS_FILE = '/proc/self/status';
/** Below this share of the memory, V8 is left alone. A burst of large reads can fill the rest within a few polls. */
const ACTIVE_SHARE = 1 / 2;
const GARBAGE_SHARE = 1 / 16;
const POLL_MS = { active: 25, inactive: 250 } as const;
/** After a full collection, the next one waits this many times its CPU time. */
const REST_FACTOR = 4;

const anonymousBytes = (): number => 1_024 * Number(/RssAnon:\s*(\d+)/.exec(readFileSync(STATUS_FILE, 'latin1'))?.[1]);

/** Runs until the process ends. Does nothing outside Linux. */
export function limitGarbage(memoryBytes: number): void {
  if (!Number.isFinite(memoryBytes) || !existsSync(STATUS_FILE)) return;
  setFlagsFromString('--expose-gc');
  const collect: (options?: { type: 'minor' }) => void = runInNewContext('gc');
  /** The least that buffers have taken since the last full collection. */
  let floorBytes = 0;
  let hasTriedMinor = false;
  let restUntilMs = 0;

  const collectIfGrown = (): void => {
    const bytes = getHeapStatistics().external_memory;
    floorBytes = Math.min(floorBytes, bytes);
    if (bytes - floorBytes < GARBAGE_SHARE * memoryBytes) {
      hasTriedMinor = false;
    } else if (!hasTriedMinor || performance.now() < restUntilMs) {
      hasTriedMinor = true;
      collect({ type: 'minor' });
    } else {
      const before = process.cpuUsage();
      collect();
      floorBytes = bytes;
      hasTriedMinor = false;
      restUntilMs = performance.now() + (REST_FACTOR * process.cpuUsage(before).user) / 1_000;
    }
  };
  const check = (): void => {
    let isActive = false;
    try {
      isActive = anonymousBytes() > ACTIVE_SHARE * memoryBytes;
    } catch {
      // The process is out of file descriptors.
    }
    if (isActive) collectIfGrown();
    setTimeout(check, isActive ? POLL_MS.active : POLL_MS.inactive).unref();
  };
  check();
}
