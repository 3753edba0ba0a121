/** The metrics of leadership and replication. */
import type { Replica, ReplicaId, SnapshotProgress } from '../../../raft/index.ts';
import { nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import { groupLabel } from '../../../shardctrl/index.ts';
import { byLabel, counter, gauge, histogram, type Metric, type Series } from './metric.ts';
import { activeReplicas, type MetricSources, perReplica } from './sources.ts';

export function raftMetrics(node: MetricSources): Metric[] {
  const { stats } = node.host;
  const { commits, applies, failedProposals, snapshots } = stats;
  const ofReplicas = (name: string, help: string, read: (replica: Replica) => number | boolean) =>
    gauge(
      name,
      help,
      perReplica(node, (replica) => Number(read(replica))),
    );
  const ofTransfers = (name: string, help: string, read: (progress: SnapshotProgress) => number) =>
    gauge(name, help, () =>
      perFollower(node, (leader, { id }) => {
        const progress = leader.snapshotProgress(id);
        return progress === null ? 0 : read(progress);
      }),
    );
  return [
    ofReplicas('quorate_raft_has_leader', '1 if the replica knows a leader', ({ leaderNode }) => leaderNode !== null),
    ofReplicas('quorate_raft_leader', '1 if the replica is the leader', ({ isLeader }) => isLeader),
    counter(
      'quorate_raft_leader_changes_total',
      'Changes of leader that the replica has seen',
      perReplica(node, (replica) => node.monitor.health.leaderChanges(replica)),
    ),
    ofReplicas('quorate_raft_term', 'Current term', ({ term }) => term),
    ofReplicas('quorate_raft_commit_index', 'Index of the last committed entry', ({ commit }) => commit),
    ofReplicas('quorate_raft_applied_index', 'Index of the last applied entry', ({ applied }) => applied),
    gauge('quorate_raft_replication_lag_entries', 'Entries that a follower has not acknowledged, on the leader', () =>
      perFollower(node, (_, { lag }) => lag),
    ),
    ofReplicas('quorate_raft_proposals_pending', 'Proposals not yet applied', (replica) => replica.pendingProposals),
    counter('quorate_raft_proposals_failed_total', 'Failed proposals', () => byLabel('reason', failedProposals)),
    histogram('quorate_raft_commit_duration_seconds', 'Time to replicate a batch to a majority', () => commits),
    histogram('quorate_raft_apply_duration_seconds', 'Time to apply a batch of committed entries', () => applies),
    counter('quorate_raft_snapshots_total', 'Snapshot transfers', () => byLabel('outcome', snapshots)),
    ofTransfers('quorate_raft_snapshot_sent_bytes', 'Acknowledged part of a snapshot in flight', ({ bytes }) => bytes),
    ofTransfers('quorate_raft_snapshot_size_bytes', 'Size of a snapshot in flight', ({ totalBytes }) => totalBytes),
    ofTransfers('quorate_raft_snapshot_eta_seconds', 'Time left for a snapshot in flight', ({ etaMs }) =>
      etaMs === null ? Number.NaN : etaMs / 1_000,
    ),
    ofReplicas('quorate_raft_retained_bytes', 'Log kept on disk for followers', ({ retainedBytes }) => retainedBytes),
    counter('quorate_raft_catch_ups_failed_total', 'Catch-ups that were given up', () => stats.failedCatchUps),
    gauge('quorate_raft_damaged', '1 if the replica is corrupt and has stopped', () => stopped(node, false)),
    gauge('quorate_raft_diverged', '1 if the replica disagrees with its group about committed entries', () =>
      diverged(node),
    ),
    gauge('quorate_raft_unsupported', '1 if the replica needs a newer build and has stopped', () =>
      stopped(node, true),
    ),
  ];
}

/** Reads one series per follower of each group that this node leads, labelled `group` and `peer`. */
function perFollower(node: MetricSources, read: (leader: Replica, follower: { id: ReplicaId; lag: number }) => number) {
  return activeReplicas(node).flatMap((replica): Series[] => {
    if (!replica.isLeader) return [];
    const { progress, lastIndex } = replica.status();
    // While a replica moves to another worker of its node, the newer one counts.
    const peerOf = (id: ReplicaId): string => nodeOfWorker(replica.nodeOf(id) ?? '');
    const followers = new Map(progress.map(({ id, match }) => [peerOf(id), { id, lag: lastIndex - match }]));
    followers.delete(peerOf(replica.id));
    return [...followers].map(([peer, each]) => [{ group: groupLabel(replica.group), peer }, read(replica, each)]);
  });
}

function stopped({ host, maps }: MetricSources, unsupported: boolean): Series[] {
  return [...host.unopenedGroups(), ...host.groups()]
    .filter((group) => !maps.retired.includes(group))
    .map((group) => [{ group: groupLabel(group) }, Number(host.failed(group)?.unsupported === unsupported)]);
}

/** Includes retired shards only if they have diverged, since their files then stay. */
function diverged({ host, maps }: MetricSources): Series[] {
  return [...host.unopenedGroups(), ...host.groups()].flatMap((group): Series[] => {
    const value = Number(host.failed(group)?.diverged === true);
    return value === 0 && maps.retired.includes(group) ? [] : [[{ group: groupLabel(group) }, value]];
  });
}
