/** A `ClusterClock` for unit tests of the components that use one. */
import { ClusterClock } from '../../src/kv/cluster/time/cluster-clock.ts';
import type { Clock } from '../../src/raft/index.ts';

export const newClusterClock = (clock: Clock, nodeCount: number): ClusterClock =>
  new ClusterClock({ clock, nodeCount: () => nodeCount, highestMs: () => 0, savedOffsetMs: 0, saveOffset: () => true });
