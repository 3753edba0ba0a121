/** The metrics of a `ClusterNode`. */
import type { LogStorage, NodeId } from '../../../raft/index.ts';
import { authMetrics } from './auth.ts';
import { clusterMetrics, planMetrics } from './cluster.ts';
import { consumerMetrics } from './consumers.ts';
import type { Metric } from './metric.ts';
import { quotaMetrics } from './quotas.ts';
import { raftMetrics } from './raft.ts';
import { leaseMetrics, requestMetrics, snapshotReadMetrics, transactionMetrics, watchMetrics } from './requests.ts';
import type { MetricSources } from './sources.ts';
import { storageMetrics } from './storage.ts';
import { throttleMetrics } from './throttle.ts';

export const nodeMetrics = (self: NodeId, node: MetricSources, log: LogStorage): Metric[] => [
  ...requestMetrics(node),
  ...transactionMetrics(node),
  ...snapshotReadMetrics(node),
  ...watchMetrics(node),
  ...leaseMetrics(node),
  ...consumerMetrics(node),
  ...quotaMetrics(node),
  ...authMetrics(node),
  ...clusterMetrics(self, node),
  ...raftMetrics(node),
  ...storageMetrics(node, log),
  ...planMetrics(node),
  ...throttleMetrics(node),
];
