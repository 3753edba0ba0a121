/** Metrics of access control. */
import { byLabel, counter, gauge, type Metric } from './metric.ts';
import type { MetricSources } from './sources.ts';

export const authMetrics = ({ auth }: MetricSources): Metric[] => [
  counter('quorate_auth_denials_total', 'Requests and batch operations denied', () =>
    byLabel('reason', auth.audit.denials),
  ),
  counter('quorate_audit_writes_total', 'Audit records of writes to keys', () => byLabel('outcome', auth.audit.writes)),
  gauge('quorate_auth_cache_age_seconds', 'Time since the controller confirmed the roles and tokens', () => {
    const ageMs = auth.cacheAgeMs;
    return ageMs === null ? null : ageMs / 1_000;
  }),
];
