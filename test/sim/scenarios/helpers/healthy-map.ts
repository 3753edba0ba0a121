/** A scene brings a fault of its own, which may be one too many where a disk has come to harm before. */
import type { ShardMap } from '../../../../src/shardctrl/index.js';
import { newestMap } from '../../cluster/newest-map.js';
import type { Run } from '../../cluster/run-context.js';

/** null: one of its nodes is down, or nobody can tell what it is still good for. */
export function unharmedMap({ cluster }: Run): ShardMap | null {
  const map = newestMap(cluster.nodes)!;
  const nodes = map.nodes.map(({ id }) => cluster.node(id));
  const areWell = nodes.every((one) => one.node !== null && one.harm === 'none' && !one.doomed && cluster.isSound(one));
  return areWell ? map : null;
}
