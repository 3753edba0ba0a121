/** The metrics of stored data, the write-ahead log and the disk. */
import type { LogStorage } from '../../../raft/index.ts';
import { SlotState } from '../../../shardctrl/index.ts';
import { kvMachineOf, shardReplicas } from '../../cluster/replica/state-access.ts';
import { stateBytesOf } from '../../maintenance/compaction/compactor.ts';
import { counter, gauge, histogram, type Metric, perNode } from './metric.ts';
import { type MetricSources, perReplica, perShard } from './sources.ts';

export const storageMetrics = (node: MetricSources, log: LogStorage): Metric[] => [
  gauge(
    'quorate_shard_keys',
    'Keys in the slots that the shard serves',
    perShard(node, (machine) => machine.servedTotals().keys),
  ),
  gauge(
    'quorate_shard_frozen_slots',
    'Slots that a cutover has frozen and not yet released',
    perShard(node, (machine) => machine.countIn(SlotState.Frozen)),
  ),
  gauge(
    'quorate_shard_logical_bytes',
    "Size of the shard's keys, values and their metadata",
    perShard(node, (machine) => machine.servedTotals().bytes),
  ),
  gauge(
    'quorate_state_bytes',
    "Size of the replica's database on disk",
    perReplica(node, ({ group }) => stateBytesOf(node.host, group)),
  ),
  gauge(
    'quorate_cleanup_pending_bytes',
    'Size of moved data whose space is not reclaimed yet, including retired shards',
    () => shardReplicas(node.host).reduce((sum, replica) => sum + kvMachineOf(replica).unowned.bytes, 0),
  ),
  gauge('quorate_log_bytes', 'Size of the write-ahead log on disk', () => log.stats().bytes),
  gauge('quorate_log_segments', 'Segments of the write-ahead log', () => log.stats().segments),
  counter('quorate_log_records_total', 'Records written to the write-ahead log', () => log.stats().records),
  counter('quorate_log_syncs_total', 'Syncs of the write-ahead log', () => log.stats().syncs),
  histogram('quorate_log_fsync_duration_seconds', 'Time of one fsync of the log', () => log.syncDurations ?? null),
  perNode(
    gauge(
      'quorate_disk_size_bytes',
      'Size of the file system of the log or the state, whichever is closer to the write limit',
      () => node.monitor.disk().total_bytes,
    ),
  ),
  perNode(
    gauge('quorate_disk_free_bytes', 'Available space on that file system', () => node.monitor.disk().free_bytes),
  ),
  gauge('quorate_disk_low', '1 if the node has too little space for new data', () => Number(node.monitor.disk().low)),
];
