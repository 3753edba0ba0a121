/** Metrics of background work and its throttle. */
import { counter, gauge, type Metric, type Series } from './metric.ts';
import type { MetricSources } from './sources.ts';

export function throttleMetrics({ throttle, rateController }: MetricSources): Metric[] {
  const byKind = (read: (stats: typeof throttle.stats.copy) => number) => () =>
    Object.entries(throttle.stats).map(([kind, stats]): Series => [{ kind }, read(stats)]);
  return [
    counter(
      'quorate_background_rows_total',
      'Rows handled by background work',
      byKind(({ rows }) => rows),
    ),
    counter(
      'quorate_background_bytes_total',
      'Bytes handled by background work',
      byKind(({ bytes }) => bytes),
    ),
    counter(
      'quorate_throttle_wait_seconds_total',
      'Time that background work waited',
      byKind(({ waitedMs }) => waitedMs / 1_000),
    ),
    gauge('quorate_throttle_rate_bytes', 'Background work allowed per second; 0 if unlimited', () =>
      Number.isFinite(rateController.rate) ? rateController.rate : 0,
    ),
    gauge(
      'quorate_throttle_target_seconds',
      'The p99 that clients may see during background work; 0 if unknown',
      () => (rateController.targetMs ?? 0) / 1_000,
    ),
  ];
}
