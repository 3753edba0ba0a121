/** The precondition of most scenarios: a cluster that can tolerate one more fault. */
import type { ShardMap } from '../../../../src/shardctrl/index.js';
import { newestMap } from '../../cluster/newest-map.js';
import type { Run } from '../../cluster/run-context.js';

/** Returns the newest map, or null if any of its nodes is down or damaged. */
export function unharmedMap({ cluster }: Run): ShardMap | null {
  const map = newestMap(cluster.nodes)!;
  const nodes = map.nodes.map(({ id }) => cluster.node(id));
  const areWell = nodes.every((one) => one.node !== null && one.harm === 'none' && !one.doomed && cluster.isSound(one));
  return areWell ? map : null;
}
