/** Shows whether transactions have used the shared commits of feature level 3. */

import type { LocalCluster } from './local-cluster.ts';
import { sumMetric } from './sum-metric.ts';

/** Returns the shared commits that the running nodes have begun, or the transactions in them. */
export const countShared = (cluster: LocalCluster, what: 'commits' | 'members'): Promise<number> =>
  sumMetric(cluster, `quorate_txn_shared_${what}_total\\S*`);
