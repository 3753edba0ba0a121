/** Formats measurements and prints them as they arrive. */
import { availableParallelism, cpus } from 'node:os';
import type { LoadResult } from './http-load.ts';

export const MACHINE = `${availableParallelism()} shared cores (${cpus()[0]?.model}), Node.js ${process.versions.node}`;

/** Rounds to three significant digits, which is more than any of these measurements can support. */
export const figure = (value: number): string => value.toLocaleString('en-US', { maximumSignificantDigits: 3 });
export const seconds = (timeMs: number): string => `${figure(timeMs / 1000)} s`;
export const mib = (bytes: number): string => `${figure(bytes / 2 ** 20)} MiB`;
export const times = (ratio: number): string => `${ratio.toFixed(2)} ×`;

export function print(label: string, ...cells: readonly string[]): void {
  console.log(`  ${label.padEnd(33)} ${cells.join('   ')}`);
}

/** Also makes the process exit with 1 if a request failed. */
export function printLoad(label: string, { perSecond, p50Ms, p99Ms, maxMs, errors }: LoadResult): void {
  const latencies = Object.entries({ p50: p50Ms, p99: p99Ms, max: maxMs }).map(
    ([name, ms]) => `${name} ${figure(ms)} ms`,
  );
  print(label, `${figure(perSecond)}/s`, ...latencies, `failed ${errors}`);
  if (errors > 0) process.exitCode = 1;
}

/** Returns a function that gives the milliseconds since this call. */
export function stopwatch(): () => number {
  const startMs = performance.now();
  return () => performance.now() - startMs;
}
