/**
 * Metrics through `@opentelemetry/api`; the SDK and the Prometheus exporter are wired here and nowhere else. What the node
 * is doing is read off it when somebody asks (`/metrics`).
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Meter } from '@opentelemetry/api';
import { PrometheusExporter } from '@opentelemetry/exporter-prometheus';
import { defaultResource, resourceFromAttributes } from '@opentelemetry/resources';
import { AggregationTemporality, InstrumentType, MeterProvider } from '@opentelemetry/sdk-metrics';
import type { GroupId, LogStorage } from '../../raft/index.js';
import type { ApiMetrics } from '../api/request-observers.js';
import { CONTROLLER } from '../cluster/controller-client.js';
import type { ClusterNode } from '../node/cluster-node.js';
import { createOtelApiMetrics } from './otel-api-metrics.js';

export interface Telemetry {
  readonly requests: ApiMetrics;
  readonly prometheus: (req: IncomingMessage, res: ServerResponse) => void;
  /** Registers what is read off the node when somebody asks. */
  observe(node: ClusterNode, log: LogStorage): void;
  close(): Promise<void>;
}

/**
 * Gauges as they are when somebody asks, and no others. By itself it would go on telling of replicas that have left this node, and, where the
 * wall clock was set back by an hour, tell what was so before for as long.
 */
class CurrentGaugesExporter extends PrometheusExporter {
  override selectAggregationTemporality(type: InstrumentType): AggregationTemporality {
    return type === InstrumentType.OBSERVABLE_GAUGE
      ? AggregationTemporality.DELTA
      : super.selectAggregationTemporality(type);
  }
}

export function startTelemetry(nodeId: string): Telemetry {
  const exporter = new CurrentGaugesExporter({ preventServerStart: true });
  const service = resourceFromAttributes({ 'service.name': 'quorate', 'service.instance.id': nodeId });
  const provider = new MeterProvider({ resource: defaultResource().merge(service), readers: [exporter] });
  // Not through the global provider: that stays the first that the process was given, whose meters this exporter does not read.
  const meter = provider.getMeter('quorate');
  return {
    requests: createOtelApiMetrics(meter),
    prometheus: (req, res) => exporter.getMetricsRequestHandler(req, res),
    observe: (node, log) => observeNode(meter, nodeId, node, log),
    close: () => provider.shutdown(),
  };
}

function observeNode(meter: Meter, node: string, cluster: ClusterNode, log: LogStorage): void {
  const gauge = (name: string, description: string) => meter.createObservableGauge(`quorate_${name}`, { description });
  const epoch = gauge('map_epoch', 'Epoch of the newest shard map known here');
  const active = gauge('operations_active', 'Key operations under way on this node');
  const leader = gauge('raft_leader', '1 where this node leads the group');
  const term = gauge('raft_term', 'Current term');
  const applied = gauge('raft_applied_index', 'Applied index');
  const damaged = gauge('raft_damaged', '1 where the replica is damaged and does not serve');
  const reads = gauge('shard_reads_per_second', 'Reads a second that replicas here carry out, decayed by half in 60 s');
  const writes = gauge('shard_writes_per_second', 'The same of writes');
  const logBytes = gauge('log_bytes', 'Bytes of the write-ahead log on disk');
  const segments = gauge('log_segments', 'Segments of the write-ahead log');
  const syncs = meter.createObservableCounter('quorate_log_syncs', { description: 'Syncs of the write-ahead log' });
  const records = meter.createObservableCounter('quorate_log_records', {
    description: 'Records written to the write-ahead log',
  });
  meter.addBatchObservableCallback(
    (result) => {
      result.observe(epoch, cluster.maps.epoch, { node });
      result.observe(active, cluster.router.active, { node });
      const labelsOf = (group: GroupId) => ({ node, group: group === CONTROLLER ? 'controller' : `s${group}` });
      for (const group of cluster.host.unopenedGroups()) result.observe(damaged, 1, labelsOf(group));
      for (const group of cluster.host.groups()) {
        const replica = cluster.host.get(group);
        if (replica === undefined) continue;
        const labels = labelsOf(group);
        result.observe(leader, replica.isLeader ? 1 : 0, labels);
        result.observe(term, replica.term, labels);
        result.observe(applied, replica.applied, labels);
        result.observe(damaged, replica.damage === null ? 0 : 1, labels);
        if (group === CONTROLLER) continue;
        const load = cluster.load.sum(cluster.maps.shard(group)?.slots ?? []);
        result.observe(reads, load.reads, labels);
        result.observe(writes, load.writes, labels);
      }
      const stats = log.stats();
      result.observe(logBytes, stats.bytes, { node });
      result.observe(segments, stats.segments, { node });
      result.observe(syncs, stats.syncs, { node });
      result.observe(records, stats.records, { node });
    },
    [epoch, active, leader, term, applied, damaged, reads, writes, logBytes, segments, syncs, records],
  );
}
