/** Reduces the two kinds of history entries to their times and outcomes, and computes latencies from those. */
import type { Operation } from '../checker/history.ts';
import type { Call } from '../workloads/calls.ts';
import type { History } from '../workloads/workload.ts';

export interface Timing {
  readonly callMs: number;
  /** Null if no response has told the outcome. */
  readonly returnMs: number | null;
  /** `failed` is known to have had no effect. */
  readonly outcome: 'succeeded' | 'failed' | 'unknown';
}

const OF_CALL = { committed: 'succeeded', rejected: 'failed', unknown: 'unknown' } as const;

export function timingOf(entry: Operation | Call): Timing {
  if ('callMs' in entry)
    return {
      callMs: entry.callMs,
      returnMs: entry.outcome === 'unknown' ? null : entry.returnMs,
      outcome: OF_CALL[entry.outcome],
    };
  const { kind } = entry.outcome;
  return {
    callMs: entry.call,
    returnMs: entry.return,
    outcome: kind === 'failed' || kind === 'unknown' ? kind : 'succeeded',
  };
}

/** An event, such as one of a watch, is not a request. */
const isRequest = ({ input }: Call): boolean => (input as { kind?: string } | undefined)?.kind !== 'event';

export const timingsOf = ({ operations, calls }: History): Timing[] =>
  [...operations, ...calls.filter(isRequest)].map(timingOf);

export interface Latency {
  readonly operations: number;
  /** Those that have failed or have an unknown outcome. */
  readonly errors: number;
  /** Of the operations that have succeeded. Null if there are none. */
  readonly p50Ms: number | null;
  readonly p99Ms: number | null;
  readonly maxMs: number | null;
}

export function latencyOf(timings: readonly Timing[]): Latency {
  const succeeded = timings.filter(({ outcome }) => outcome === 'succeeded');
  const sorted = Float64Array.from(succeeded, ({ callMs, returnMs }) => returnMs! - callMs).sort();
  const at = (share: number): number | null => sorted[Math.ceil(share * sorted.length) - 1] ?? null;
  return {
    operations: timings.length,
    errors: timings.length - sorted.length,
    p50Ms: at(0.5),
    p99Ms: at(0.99),
    maxMs: at(1),
  };
}
