/** The metrics of quotas. Every node reports its own view of the whole cluster. */
import type { QuotaState } from '../../data/space/quota-usage.ts';
import { gauge, type Metric, perNode, type Series } from './metric.ts';
import type { MetricSources } from './sources.ts';

export function quotaMetrics({ quotaUsage }: MetricSources): Metric[] {
  const byPrefix = (read: (quota: QuotaState) => number) => () =>
    quotaUsage.quotas.map((quota): Series => [{ prefix: quota.prefix }, read(quota)]);
  return [
    gauge(
      'quorate_quota_limit_bytes',
      'Limit on the keys and values under a prefix',
      byPrefix(({ limitBytes }) => limitBytes),
    ),
    gauge(
      'quorate_quota_used_bytes',
      'Keys and values under a prefix that has a quota',
      byPrefix(({ ledger }) => ledger.usedBytes),
    ),
  ].map(perNode);
}
