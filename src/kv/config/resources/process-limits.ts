/** Reads the limits of this process, and its use of them, from the operating system. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { totalmem } from 'node:os';
import type { Resources } from './budget.ts';

/** Assumed without /proc. Node.js raises the soft limit at startup, on macOS to at least this value. */
const OPEN_FILES_DEFAULT = 10_240;

/** The container's memory limit, or Infinity. Without one, `constrainedMemory` returns 0 or a huge number. */
export function containerBytes(): number {
  const limit = process.constrainedMemory();
  return limit && limit < totalmem() ? limit : Number.POSITIVE_INFINITY;
}

/**
 * @param nodes the number of nodes that run in this process
 * @param memoryBytes each node's `memory` setting, which can only lower the limit
 * @param workers the number of processes that share the memory
 */
export function readResources(nodes: number, memoryBytes = Number.POSITIVE_INFINITY, workers = 1): Resources {
  const limits = existsSync('/proc/self/limits') ? readFileSync('/proc/self/limits', 'utf8') : '';
  return {
    openFiles: Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? OPEN_FILES_DEFAULT),
    memoryBytes: Math.min(totalmem(), containerBytes(), nodes * memoryBytes),
    nodes,
    ...(workers > 1 && { workers }),
  };
}

/** The user and system time of all threads. */
export function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

/** Leaves out LevelDB's mapped files where the system tells them apart, since it reclaims them when memory is short. */
export function memoryUse({ memoryBytes }: Resources) {
  let usedBytes: number;
  try {
    usedBytes = 1024 * Number(/^RssAnon:\s+(\d+) kB/m.exec(readFileSync('/proc/self/status', 'utf8'))![1]);
  } catch {
    // There is no /proc, or no free descriptor to read it with.
    usedBytes = process.memoryUsage.rss();
  }
  const source = memoryBytes === containerBytes() ? 'container' : memoryBytes === totalmem() ? 'host' : 'setting';
  return { used_bytes: usedBytes, limit_bytes: memoryBytes, limit_source: source } as const;
}

/** Counts the descriptors that this process has open, or returns 0 without /proc. */
export const countOpenFiles = (): number => (existsSync('/proc/self/fd') ? readdirSync('/proc/self/fd').length : 0);

/** True for EMFILE and ENFILE, also as a cause. LevelDB reports them only as text, which varies by C library. */
export function isOutOfDescriptors(error: unknown): error is Error {
  if (!(error instanceof Error)) return false;
  return (
    /\bE[MN]FILE\b|too many open files|no file descriptors/i.test(error.message) || isOutOfDescriptors(error.cause)
  );
}
