/** Sums up the cluster status in one word. */
import { affectsHealth } from '../../api/telemetry/cluster-status.ts';
import type { ClusterView } from '../../client/index.ts';

/** `unavailable` means that some requests fail; `degraded` that all are served, but with a fault. */
export function conditionOf(cluster: ClusterView): 'healthy' | 'degraded' | 'unavailable' {
  const faults = cluster.findings.filter(affectsHealth);
  // The rest of a diverged replica's group keeps serving.
  if (faults.some(({ severity, code }) => severity === 'critical' && code !== 'replica_diverged')) return 'unavailable';
  return faults.length > 0 ? 'degraded' : 'healthy';
}
