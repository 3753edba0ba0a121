/** Sets up the OpenTelemetry SDK and the Prometheus exporter, and defines the node metrics read on each scrape. */

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Meter } from '@opentelemetry/api';
import { PrometheusExporter } from '@opentelemetry/exporter-prometheus';
import { defaultResource, resourceFromAttributes } from '@opentelemetry/resources';
import { AggregationTemporality, InstrumentType, MeterProvider } from '@opentelemetry/sdk-metrics';
import type { GroupId, LogStorage, ReplicaHost } from '../../raft/index.js';
import { CONTROLLER_GROUP, groupLabel, NEWEST_LEVEL, rebuildsOf } from '../../shardctrl/index.js';
import type { ApiMetrics } from '../api/request-observers.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import { stateBytesOf } from '../compaction/compactor.js';
import type { LoadMeter } from '../load/load-meter.js';
import type { Usage } from '../resources/usage.js';
import type { Transactions } from '../txn/transactions.js';
import { createOtelApiMetrics } from './otel-api-metrics.js';
import { observeTransactions } from './txn-metrics.js';
import { observeWatches, type WatchSources } from './watch-metrics.js';

interface MetricSources extends WatchSources {
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly transactions: Transactions;
  readonly load: LoadMeter;
  readonly router: { readonly active: number };
}

export interface Telemetry {
  readonly requests: ApiMetrics;
  readonly prometheus: (req: IncomingMessage, res: ServerResponse) => void;
  /** Registers the node's gauges and counters. */
  observe(node: MetricSources, log: LogStorage): void;
  observeUsage(usage: Usage): void;
  close(): Promise<void>;
}

/**
 * Exports only the gauge values of the current scrape. The default keeps reporting removed replicas, and reports old
 * values after the wall clock is set back.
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
  // The global provider can be set only once per process, which would break a second node in the same process.
  const meter = provider.getMeter('quorate');
  return {
    requests: createOtelApiMetrics(meter),
    prometheus: (req, res) => exporter.getMetricsRequestHandler(req, res),
    observe: (node, log) => observeNode(meter, nodeId, node, log),
    observeUsage: (usage) => observeUsage(meter, nodeId, usage),
    close: () => provider.shutdown(),
  };
}

function observeUsage(meter: Meter, node: string, usage: Usage): void {
  for (const field of ['used', 'limit'] as const) {
    const description = `Replicas and client connections of this node: ${field}`;
    meter.createObservableGauge(`quorate_budget_${field}`, { description }).addCallback((result) => {
      for (const row of usage.read()) result.observe(row[field], { node, resource: row.resource });
    });
  }
}

function observeNode(meter: Meter, node: string, sources: MetricSources, log: LogStorage): void {
  observeWatches(meter, node, sources);
  observeTransactions(meter, node, sources.host, sources.transactions);
  const gauge = (name: string, description: string) => meter.createObservableGauge(`quorate_${name}`, { description });
  const labelsOf = (group: GroupId) => ({ node, group: groupLabel(group) });
  const epoch = gauge('map_epoch', 'Epoch of the newest shard map known to this node');
  gauge('feature_level', 'Active feature level of the cluster').addCallback((result) => {
    if (sources.maps.map !== null) result.observe(sources.maps.level, { node });
  });
  gauge('feature_level_supported', 'Highest feature level of this build').addCallback((result) =>
    result.observe(NEWEST_LEVEL, { node }),
  );
  const active = gauge('operations_active', 'Key operations in flight on this node');
  const leader = gauge('raft_leader', '1 if this node leads the group');
  const term = gauge('raft_term', 'Current term');
  const applied = gauge('raft_applied_index', 'Applied index');
  const damaged = gauge('raft_damaged', '1 if the replica is corrupt and not serving');
  const unsupported = gauge('raft_unsupported', '1 if the replica has stopped because it needs a newer build');
  const rebuilds = gauge('replica_rebuilds', 'Lost or corrupt replicas of this node that are being rebuilt');
  const reads = gauge('shard_reads_per_second', 'Reads per second on the local replica (60 s half-life)');
  const writes = gauge('shard_writes_per_second', 'Writes per second on the local replica (60 s half-life)');
  const logBytes = gauge('log_bytes', 'Bytes of the write-ahead log on disk');
  const segments = gauge('log_segments', 'Segments of the write-ahead log');
  const syncs = meter.createObservableCounter('quorate_log_syncs', { description: 'Syncs of the write-ahead log' });
  const records = meter.createObservableCounter('quorate_log_records', {
    description: 'Records written to the write-ahead log',
  });
  gauge('state_bytes', "Bytes of the replica's database on disk").addCallback(async (result) => {
    for (const group of sources.host.groups()) result.observe(await stateBytesOf(sources.host, group), labelsOf(group));
  });
  meter.addBatchObservableCallback(
    (result) => {
      result.observe(epoch, sources.maps.epoch, { node });
      result.observe(active, sources.router.active, { node });
      const pending = sources.maps.map === null ? [] : rebuildsOf(sources.maps.map);
      result.observe(rebuilds, pending.filter((rebuild) => rebuild.node === node).length, { node });
      for (const group of [...sources.host.unopenedGroups(), ...sources.host.groups()]) {
        const failure = sources.host.damaged(group);
        result.observe(damaged, failure?.unsupported === false ? 1 : 0, labelsOf(group));
        result.observe(unsupported, failure?.unsupported === true ? 1 : 0, labelsOf(group));
      }
      for (const group of sources.host.groups()) {
        const replica = sources.host.get(group);
        if (replica === undefined) continue;
        const labels = labelsOf(group);
        result.observe(leader, replica.isLeader ? 1 : 0, labels);
        result.observe(term, replica.term, labels);
        result.observe(applied, replica.applied, labels);
        if (group === CONTROLLER_GROUP) continue;
        const load = sources.load.sum(sources.maps.shard(group)?.slots ?? []);
        result.observe(reads, load.reads, labels);
        result.observe(writes, load.writes, labels);
      }
      const stats = log.stats();
      result.observe(logBytes, stats.bytes, { node });
      result.observe(segments, stats.segments, { node });
      result.observe(syncs, stats.syncs, { node });
      result.observe(records, stats.records, { node });
    },
    [
      epoch,
      active,
      leader,
      term,
      applied,
      damaged,
      unsupported,
      rebuilds,
      reads,
      writes,
      logBytes,
      segments,
      syncs,
      records,
    ],
  );
}
