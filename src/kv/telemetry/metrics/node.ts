/** The metrics of a `ClusterNode`. */
import type { LogStorage, NodeId } from '../../../raft/index.js';
import { authMetrics } from './auth.js';
import { clusterMetrics, planMetrics } from './cluster.js';
import type { Metric } from './metric.js';
import { raftMetrics } from './raft.js';
import { leaseMetrics, requestMetrics, snapshotReadMetrics, transactionMetrics, watchMetrics } from './requests.js';
import type { MetricSources } from './sources.js';
import { storageMetrics } from './storage.js';
import { throttleMetrics } from './throttle.js';

export const nodeMetrics = (self: NodeId, node: MetricSources, log: LogStorage): Metric[] => [
  ...requestMetrics(node),
  ...transactionMetrics(node),
  ...snapshotReadMetrics(node),
  ...watchMetrics(node),
  ...leaseMetrics(node),
  ...authMetrics(node),
  ...clusterMetrics(self, node),
  ...raftMetrics(node),
  ...storageMetrics(node, log),
  ...planMetrics(node),
  ...throttleMetrics(node),
];
