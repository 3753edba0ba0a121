/** The metrics of the byte budget and of rate limits. */
import { counter, gauge, type Metric, type Series } from './metric.ts';

interface Pool {
  readonly bytes: number;
  readonly limitBytes: number;
  readonly counts: { readonly refused: number; readonly evicted: number };
}

export function admissionMetrics(clients: {
  readonly pools: Readonly<Record<string, Pool>>;
  readonly rateLimited: number;
}): Metric[] {
  const byPool = (read: (pool: Pool) => number) => () =>
    Object.entries(clients.pools).map(([name, pool]): Series => [{ pool: name }, read(pool)]);
  return [
    gauge(
      'quorate_inflight_bytes',
      'Memory held for requests and unread responses',
      byPool(({ bytes }) => bytes),
    ),
    gauge(
      'quorate_inflight_limit_bytes',
      'Limit on that memory',
      byPool(({ limitBytes }) => limitBytes),
    ),
    counter(
      'quorate_inflight_refused_total',
      'Requests that waited for memory in vain',
      byPool(({ counts }) => counts.refused),
    ),
    counter(
      'quorate_inflight_evicted_total',
      'Transfers and watches ended to free memory',
      byPool(({ counts }) => counts.evicted),
    ),
    counter('quorate_rate_limited_total', "Requests rejected by a role's rate limit", () => clients.rateLimited),
  ];
}
