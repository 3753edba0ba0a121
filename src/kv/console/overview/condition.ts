/** Sums up the cluster status in one word. */
import type { ClusterView } from '../../client/index.js';

/** `unavailable` means that some requests fail; `degraded` that all are served, but with a fault. */
export function conditionOf(cluster: ClusterView): 'healthy' | 'degraded' | 'unavailable' {
  const { shards, nodes, controller, full_shards, restore } = cluster;
  if (restore || full_shards || shards.some(({ state }) => state === 'no_leader')) return 'unavailable';
  const degraded =
    controller.leader === null ||
    cluster.removed_running !== undefined ||
    cluster.verification?.result === 'differences' ||
    shards.some(({ state }) => state === 'degraded') ||
    nodes.some(({ state, problems }) => problems || (state !== 'healthy' && state !== 'draining'));
  return degraded ? 'degraded' : 'healthy';
}
