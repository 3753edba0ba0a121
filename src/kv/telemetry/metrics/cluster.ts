/** The metrics of membership, upgrades and resharding plans. */
import type { NodeId } from '../../../raft/index.ts';
import { inSameNode, nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import {
  CONTROLLER_GROUP,
  isRecovering,
  isRestoring,
  NEWEST_LEVEL,
  type PlanState,
  rebuildsOf,
  shardName,
} from '../../../shardctrl/index.ts';
import { problemCause } from '../../api/admin/cluster.ts';
import { FINDING_CODES } from '../../api/admin/findings.ts';
import type { VerificationStatus } from '../../api/index.ts';
import { controllerMachineOf } from '../../cluster/map/controller-service.ts';
import { RESOURCES } from '../../cluster/peers/delay-meter.ts';
import { backupCorruptionOf, lastBackupOf, lastPointOf } from '../../maintenance/backup/last-backup.ts';
import { verificationStatusOf } from '../../maintenance/verify/schedule.ts';
import { progressOf } from '../monitor/controller-observer.ts';
import { gauge, histogram, type Metric, perNode, type Reading, type Series, WORKER_UP } from './metric.ts';
import type { MetricSources } from './sources.ts';

const PLAN_STATES: readonly PlanState['status'][] = ['running', 'paused', 'done', 'failed', 'cancelled'];

export const clusterMetrics = (
  self: NodeId,
  { admin, clusterClock, health, host, maps, monitor, outages, stopGuard }: MetricSources,
): Metric[] => [
  gauge(WORKER_UP, '1 if the worker has responded to this scrape', () => 1),
  gauge('quorate_ready', '1 if the node passes its readiness checks', () => Number(admin.readiness().ready)),
  perNode(
    gauge('quorate_finding', '1 if this node sees the finding in the cluster', () => {
      const found = admin.assessment()?.findings.map(({ code }) => code);
      return found ? FINDING_CODES.map((code): Series => [{ code }, Number(found.includes(code))]) : null;
    }),
  ),
  perNode(
    gauge('quorate_tolerated_failures', 'Nodes, hosts or zones that can fail with every group keeping a majority', () =>
      Object.entries(admin.assessment()?.tolerates ?? {}).flatMap(([domain, count]): Series[] =>
        count === null ? [] : [[{ domain }, count]],
      ),
    ),
  ),
  gauge(
    'quorate_stop_dependent_groups',
    'Groups whose majority depends on this stopping node',
    () => stopGuard.dependentGroups,
  ),
  gauge('quorate_degraded', '1 if the node is degraded for this cause', () => {
    const causes = health.reportedProblemsOf(self).map(({ cause }) => cause);
    return problemCause.options.map((cause): Series => [{ cause }, Number(causes.includes(cause))]);
  }),
  gauge('quorate_resource_delay_seconds', 'How long the node has recently had to wait for this resource', () =>
    RESOURCES.map((resource): Series => [{ resource }, (health.slowness.report.typicalMs[resource] ?? 0) / 1_000]),
  ),
  perNode(
    gauge('quorate_peer_up', "1 if the peer's last heartbeat is less than 3 s old", () =>
      [...Map.groupBy(monitor.health.peers(), ({ peer }) => nodeOfWorker(peer))]
        .filter(([peer]) => !inSameNode(peer, self))
        .map(([peer, workers]): Series => [{ peer }, Number(workers.some(({ up }) => up))]),
    ),
  ),
  gauge('quorate_shard_outage_seconds', 'How long a lost shard has been without a leader', () => {
    const lost = new Set(outages.lost);
    const secondsOf = (shard: number): number => (lost.has(shard) ? outages.durationMs(shard) / 1_000 : 0);
    return (maps.map?.shards ?? []).map(({ id }): Series => [{ group: shardName(id) }, secondsOf(id)]);
  }),
  perNode(
    gauge(
      'quorate_clock_offset_seconds',
      "How far this node's clock is ahead of the cluster's time",
      () => clusterClock.wallErrorMs()! / 1_000,
    ),
  ),
  perNode(
    gauge(
      'quorate_cluster_timestamp_seconds',
      "Unix time according to most nodes' clocks",
      () => clusterClock.unixMs() / 1_000,
    ),
  ),
  gauge('quorate_map_epoch', 'Epoch of the newest known shard map', () => maps.epoch),
  gauge('quorate_replica_rebuilds', 'Lost or corrupt replicas of this node that are being rebuilt', () =>
    maps.map === null ? 0 : rebuildsOf(maps.map).filter(({ node, outOfSpace }) => node === self && !outOfSpace).length,
  ),
  gauge('quorate_replicas_awaiting_space', 'Replicas that this node has given up until they fit on its disk', () =>
    maps.map === null ? 0 : rebuildsOf(maps.map).filter(({ node, outOfSpace }) => node === self && outOfSpace).length,
  ),
  gauge('quorate_recovering', '1 while a recovery from a lost majority is unfinished', () =>
    Number(isRecovering(maps.map)),
  ),
  gauge('quorate_feature_level', 'Active feature level of the cluster', () => maps.map && maps.level),
  gauge('quorate_feature_level_supported', 'Highest feature level of this build', () => NEWEST_LEVEL),
  gauge('quorate_restore_in_progress', '1 while a restore keeps the cluster closed', () =>
    Number(isRestoring(maps.map)),
  ),
  gauge('quorate_backup_last_success_timestamp_seconds', 'Unix time of the last backup, or 0', () => {
    const last = lastBackupOf(host);
    if (last === undefined) return null;
    return last === null ? 0 : Date.parse(last.created) / 1000;
  }),
  gauge('quorate_backup_corruption_timestamp_seconds', 'Unix time when restore points were found corrupt, or 0', () => {
    if (lastBackupOf(host) === undefined) return null;
    const corruption = backupCorruptionOf(host);
    return corruption === undefined ? 0 : Date.parse(corruption.found) / 1000;
  }),
  ...(
    [
      ['quorate_restore_point_age_seconds', 'Age of the newest restore point, or 0', 'age_ms'],
      ['quorate_restore_point_interval_seconds', 'Intended time between restore points, or 0', 'interval_ms'],
    ] as const
  ).map(([name, help, field]) =>
    gauge(name, help, () => {
      if (lastBackupOf(host) === undefined) return null;
      return (lastPointOf(host, clusterClock.unixMs())?.[field] ?? 0) / 1000;
    }),
  ),
  ...verificationMetrics({ clusterClock, host }),
];

function verificationMetrics({ clusterClock, host }: Pick<MetricSources, 'clusterClock' | 'host'>): Metric[] {
  // A member that is cut off from the leader reports nothing, because its old results would raise false alerts.
  const ofStatus = (read: (status: VerificationStatus) => Reading<number>) => () => {
    const status = host.get(CONTROLLER_GROUP)?.leaderNode ? verificationStatusOf(host, clusterClock) : undefined;
    return status === undefined ? null : read(status);
  };
  const time = (field: 'ended' | 'oldest') =>
    ofStatus((status) => (status[field] ? Date.parse(status[field]) / 1_000 : 0));
  const results = ofStatus(({ shards }) => Object.entries(shards).map(([result, count]) => [{ result }, count]));
  const overdue = ofStatus((status) => Number(status.overdue));
  return [
    gauge('quorate_verification_shards', 'Shards by the result of their last verification', results),
    gauge('quorate_verification_last_timestamp_seconds', 'Unix time of the latest result, or 0', time('ended')),
    gauge(
      'quorate_verification_oldest_timestamp_seconds',
      'Unix time since which a shard is unverified',
      time('oldest'),
    ),
    gauge('quorate_verification_overdue', '1 if the verification of a shard is overdue', overdue),
  ];
}

export function planMetrics({ host, monitor }: MetricSources): Metric[] {
  // Only the leader reports, because another member's copy can be arbitrarily old.
  const ofPlan = (read: (plan: PlanState | null) => Reading<number>) => () => {
    const replica = host.get(CONTROLLER_GROUP);
    return replica?.isReadyLeader ? read(controllerMachineOf(replica).latestPlan()) : null;
  };
  const progress = (field: keyof ReturnType<typeof progressOf>) =>
    ofPlan((plan) => (plan ? progressOf(plan)[field] : 0));
  const states = ofPlan((plan) => PLAN_STATES.map((state) => [{ state }, Number(plan?.status === state)]));
  return [
    gauge('quorate_plan_state', '1 for the state of the latest plan', states),
    gauge('quorate_plan_slots', 'Slots that the latest plan is to move', progress('slots')),
    gauge('quorate_plan_moved_slots', 'Slots that the latest plan has moved', progress('movedSlots')),
    gauge('quorate_plan_moved_keys', 'Keys that the latest plan has moved', progress('movedKeys')),
    gauge('quorate_plan_moved_bytes', 'Bytes that the latest plan has moved', progress('movedBytes')),
    histogram('quorate_migration_pause_seconds', 'Time that a cutover froze its slots', () => monitor.migrationPauses),
  ];
}
