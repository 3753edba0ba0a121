/** Formats durations in the same way for the terminal, the tables and the chart. */
import { type Gap, lengthOf, type Recovery } from '../monitor/availability.ts';

export const seconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;

/** For the times of single operations. */
export const preciseSeconds = (ms: number): string => `${(ms / 1000).toFixed(3)} s`;

export const describeLatency = (ms: number | null): string =>
  ms === null ? '-' : ms < 1_000 ? `${ms.toFixed(0)} ms` : seconds(ms);

export const describeOutage = (gap: Gap | null): string =>
  gap === null ? 'none' : `${gap.isOpen ? '> ' : ''}${seconds(lengthOf(gap))} (${gap.shard})`;

export function describeRecovery(recovery: Recovery | null, limitMs: number): string {
  if (recovery === null) return '-';
  const { durationMs, isComplete } = recovery;
  if (!isComplete) return `> ${seconds(durationMs)} (never recovered)`;
  return durationMs > limitMs ? `${seconds(durationMs)} (over the limit)` : seconds(durationMs);
}
