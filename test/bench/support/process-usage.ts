/** Reads process CPU, memory and I/O usage from /proc (Linux only). */
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LocalNode } from '../../e2e/support/local-cluster.ts';

/** /proc reports times in USER_HZ ticks, regardless of the kernel's tick rate. */
const TICKS_PER_S = 100;
const KIB = 1024;
const IDLE_SHARE = 0.1;
const IDLE_WINDOW_MS = 300;
const LOOK_EVERY_MS = 100;

export interface Memory {
  /** Resident memory, including reclaimable pages of mapped files. */
  readonly residentBytes: number;
  /** Resident memory, excluding mapped files. */
  readonly ownBytes: number;
}

export function pidOf(node: LocalNode): number {
  const pid = node.process?.pid;
  if (pid === undefined) throw new Error(`${node.id} is not running`);
  return pid;
}

/** Returns user and system CPU time of all threads since the process started. */
export function cpuTimeMs(pid: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  // The command name is in parentheses and may contain any character.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return ((Number(fields[11]) + Number(fields[12])) * 1000) / TICKS_PER_S;
}

/** Measures each process's CPU usage over the interval, as a fraction of one core. */
export async function cpuShares(pids: readonly number[], durationMs: number): Promise<number[]> {
  const beforeMs = pids.map(cpuTimeMs);
  const beganMs = performance.now();
  await sleep(durationMs);
  const tookMs = performance.now() - beganMs;
  return pids.map((pid, i) => (cpuTimeMs(pid) - beforeMs[i]!) / tookMs);
}

/** Waits until background work such as compaction has ended, but no longer than `limitMs`. */
export async function whenIdle(pids: readonly number[], limitMs: number): Promise<void> {
  for (let waitedMs = 0; waitedMs < limitMs; waitedMs += IDLE_WINDOW_MS) {
    if (Math.max(...(await cpuShares(pids, IDLE_WINDOW_MS))) < IDLE_SHARE) return;
  }
}

/**
 * Returns the I/O since the process started. Reads count whether or not they hit the operating system's cache, and
 * include sockets but not mapped files. Written bytes count only if they go to a disk, but all write calls do.
 */
export function ioOf(pid: number): Readonly<Record<'readBytes' | 'writtenBytes' | 'writeCalls', number>> {
  const io = readFileSync(`/proc/${pid}/io`, 'utf8');
  const bytes = (field: string): number => Number(new RegExp(`^${field}: (\\d+)$`, 'm').exec(io)?.[1]);
  return { readBytes: bytes('rchar'), writtenBytes: bytes('write_bytes'), writeCalls: bytes('syscw') };
}

/** Returns how often the process's current threads have gone to sleep, and so have had to be woken. */
export function wakeupsOf(pid: number): number {
  const ofThread = (thread: string): number =>
    Number(/^voluntary_ctxt_switches:\s+(\d+)$/m.exec(readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8'))?.[1]);
  return readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + ofThread(thread), 0);
}

/** Returns a function that gives the growth of a counter since this call, summed over the processes. */
export function counting(pids: readonly number[], counter: (pid: number) => number): () => number {
  const total = (): number => pids.reduce((sum, pid) => sum + counter(pid), 0);
  const before = total();
  return () => total() - before;
}

function statusOf(pid: number): (field: string) => number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return (field) => Number(new RegExp(`^${field}:\\s+(\\d+) kB$`, 'm').exec(status)?.[1]) * KIB;
}

export function memoryOf(pid: number): Memory {
  const bytes = statusOf(pid);
  return { residentBytes: bytes('VmRSS'), ownBytes: bytes('RssAnon') };
}

/** Measures peak memory during the work. The kernel tracks the resident peak; the rest is sampled every 100 ms. */
export async function watchMemory<T>(
  pids: readonly number[],
  work: () => Promise<T>,
): Promise<{ readonly value: T; readonly peaks: ReadonlyMap<number, Memory> }> {
  for (const pid of pids) forgetPeak(pid);
  const peaks = new Map<number, Memory>(pids.map((pid) => [pid, memoryOf(pid)]));
  const look = (): void => {
    for (const [pid, peak] of peaks) if (existsSync(`/proc/${pid}`)) peaks.set(pid, highest(peak, pid));
  };
  const timer = setInterval(look, LOOK_EVERY_MS);
  try {
    const value = await work();
    look();
    return { value, peaks };
  } finally {
    clearInterval(timer);
  }
}

function highest(peak: Memory, pid: number): Memory {
  const bytes = statusOf(pid);
  return {
    residentBytes: Math.max(peak.residentBytes, bytes('VmHWM')),
    ownBytes: Math.max(peak.ownBytes, bytes('RssAnon')),
  };
}

function forgetPeak(pid: number): void {
  try {
    writeFileSync(`/proc/${pid}/clear_refs`, '5');
  } catch {
    // If resetting the peak is not permitted, it covers the process's lifetime.
  }
}
