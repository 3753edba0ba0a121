/** The metrics of requests, transactions and watches. */
import type { DurationHistogram, Replica } from '../../../raft/index.ts';
import { byLabel, counter, gauge, histogram, type Metric, type Series } from './metric.ts';
import { type MetricSources, perShard } from './sources.ts';

export function requestMetrics(node: MetricSources): Metric[] {
  const { operations } = node.monitor.requests;
  const loadOf = ({ group }: Replica) => node.load.sum(node.maps.shard(group)?.slots ?? []);
  return [
    counter('quorate_http_requests_total', 'Completed HTTP requests', () =>
      [...operations].flatMap(([operation, { responses }]) =>
        [...responses].map(([status, count]): Series => [{ operation, status: String(status) }, count]),
      ),
    ),
    histogram('quorate_http_request_duration_seconds', 'Time from the request headers to the response', () =>
      [...operations].map(([operation, { durations }]): Series<DurationHistogram> => [{ operation }, durations]),
    ),
    counter('quorate_operations_total', 'Key operations accepted, including batch items', () => node.router.admitted),
    gauge('quorate_operations_active', 'Key operations in flight', () => node.router.active),
    gauge(
      'quorate_shard_reads_per_second',
      'Read load that the balancer uses, with a half-life of 60 s',
      perShard(node, (_, replica) => loadOf(replica).reads),
    ),
    gauge(
      'quorate_shard_writes_per_second',
      'Write load that the balancer uses, with a half-life of 60 s',
      perShard(node, (_, replica) => loadOf(replica).writes),
    ),
  ];
}

export function transactionMetrics(node: MetricSources): Metric[] {
  const { coordinator, recovery } = node.transactions;
  return [
    counter('quorate_txn_attempts_total', 'Transaction attempts that this node coordinated', () =>
      Object.entries(coordinator.attempts).flatMap(([mode, outcomes]) =>
        Object.entries(outcomes).map(([outcome, count]): Series => [{ mode, outcome }, count]),
      ),
    ),
    counter(
      'quorate_txn_shared_commits_total',
      'Shared commits that this node began',
      () => coordinator.shared.commits,
    ),
    counter(
      'quorate_txn_shared_members_total',
      'Transactions in those shared commits',
      () => coordinator.shared.members,
    ),
    counter('quorate_txn_recovered_total', 'Prepared transactions finished by recovery', () => recovery.recovered),
    gauge(
      'quorate_txn_locked_keys',
      'Keys locked by transactions',
      perShard(node, ({ txns }) => txns.locks.size),
    ),
    gauge(
      'quorate_txn_range_locks',
      'Transactions that have locked ranges',
      perShard(node, ({ txns }) => txns.rangeLocks.size),
    ),
    gauge(
      'quorate_txn_records',
      'Transactions that are pending or await confirmation by a participant',
      perShard(node, ({ txns }) => txns.allRecords().length),
    ),
  ];
}

export const snapshotReadMetrics = ({ snapshots, openSnapshots, viewHolder }: MetricSources): Metric[] => [
  counter('quorate_snapshot_reads_total', 'Atomic list pages, read-only transactions and snapshots of this node', () =>
    Object.entries(snapshots.reads).flatMap(([kind, paths]) =>
      Object.entries(paths).map(([path, count]): Series => [{ kind, path }, count]),
    ),
  ),
  counter('quorate_snapshot_read_conflicts_total', 'Rounds of those reads that had to be repeated', () =>
    byLabel('cause', snapshots.conflicts),
  ),
  counter(
    'quorate_snapshot_read_delayed_writes_total',
    'Writes that waited on this node for such a read',
    () => snapshots.options.heldWrites.delayed,
  ),
  gauge('quorate_snapshots_open', 'Snapshots that clients have opened on this node', () => openSnapshots.size),
  counter('quorate_snapshot_views_dropped_total', 'Views of snapshots that took too much disk space or memory', () =>
    byLabel('cause', viewHolder.dropped),
  ),
];

export const watchMetrics = (node: MetricSources): Metric[] => [
  gauge('quorate_watchers', 'Open watches, and reads that wait for a log', () => node.watches.watcherCount),
  counter('quorate_watch_events_total', 'Events sent to watchers', () => byLabel('event', node.watches.eventCounts)),
  gauge(
    'quorate_watch_history_bytes',
    'Size of the change history',
    perShard(node, ({ history }) => history.bytes),
  ),
];

export const leaseMetrics = (node: MetricSources): Metric[] => [
  counter('quorate_leases_ended_total', 'Leases ended', () => byLabel('cause', node.coordination.leases.ended)),
  gauge('quorate_lock_waiters', 'Requests that are waiting for a lock', () => node.coordination.locks.waits.size),
];
