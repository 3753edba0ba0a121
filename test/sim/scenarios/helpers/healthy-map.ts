/** The precondition of most scenarios: a cluster that can tolerate one more fault. */
import type { ShardMap } from '../../../../src/shardctrl/index.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import type { RunContext } from '../../cluster/run-context.ts';

/** Returns the newest map, or null if any of its nodes is down or damaged. */
export function healthyMap({ cluster }: RunContext): ShardMap | null {
  const map = newestMap(cluster.nodes)!;
  const nodes = map.nodes.map(({ id }) => cluster.node(id));
  const areHealthy = nodes.every(
    (one) => one.node !== null && one.diskFault === 'none' && !one.fatalErrorPending && cluster.mustServe(one),
  );
  return areHealthy ? map : null;
}
