/** Reads the limits of this process from the operating system. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { totalmem } from 'node:os';
import type { Resources } from './budget.js';

/** Assumed without /proc. Node.js raises the soft limit at startup, on macOS to at least this value. */
const OPEN_FILES_DEFAULT = 10_240;

/** @param nodes the number of nodes that run in this process */
export function readResources(nodes: number): Resources {
  const limits = existsSync('/proc/self/limits') ? readFileSync('/proc/self/limits', 'utf8') : '';
  return {
    openFiles: Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? OPEN_FILES_DEFAULT),
    // `constrainedMemory` returns 0 if there is no known container limit.
    memoryBytes: Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY),
    nodes,
  };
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
