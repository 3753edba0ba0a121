/** Evaluates every alert rule on synthetic series, and checks its runbook. One also fires on a real cluster. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { readRepositoryFile } from '../support/repository.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { HAS_PROMETHEUS, promtool, RULES, RULES_FILE, startPrometheus } from './support/prometheus.ts';
import { clusterForTest, outputOf } from './support/test-cluster.ts';

/** Values are a number, or `start+increase` per minute. */
type Input = readonly [series: string, healthy: number | string, failing?: number | string];

const latency = (metric: string): Input[] => [
  [`${metric}_bucket{operation="get",le="0.1"}`, '0+100', '0+90'],
  [`${metric}_bucket{operation="get",le="1"}`, '0+100'],
  [`${metric}_bucket{operation="get",le="+Inf"}`, '0+100'],
];
const finding = (code: string, onOtherNode = 0): Input[] => [
  [`quorate_finding{node="n1",code="${code}"}`, 0, 1],
  [`quorate_finding{node="n2",code="${code}"}`, onOtherNode],
  ['quorate_finding{node="n1",code="node_down"}', 1],
];
const DAY_S = 86_400;

const INPUTS: Record<string, Input[]> = {
  QuorateNodeDown: [
    ['quorate_peer_up{node="n1",peer="n3"}', 0],
    ['quorate_peer_up{node="n2",peer="n3"}', 1, 0],
  ],
  QuorateWorkerDown: [
    ['quorate_worker_up{node="n1",worker="1"}', 1],
    ['quorate_worker_up{node="n1",worker="2"}', 1, 0],
  ],
  QuorateLinkDown: [
    ['quorate_peer_up{node="n1",peer="n3"}', 0],
    ['quorate_peer_up{node="n2",peer="n3"}', 0, 1],
  ],
  QuorateScrapeFailing: [
    ['up{job="quorate"}', 1, 0],
    ['up{job="other"}', 0],
    ['quorate_metrics_unreadable{job="quorate",node="n2"}', 0],
  ],
  QuorateClusterDown: [
    ['up{job="quorate",instance="a"}', 0],
    ['up{job="quorate",instance="b"}', 1, 0],
  ],
  QuorateNoLeader: [
    ['quorate_raft_has_leader{group="s1",node="n1"}', 0],
    ['quorate_raft_has_leader{group="s1",node="n2"}', 1, 0],
    ['quorate_raft_has_leader{group="s2",node="n2"}', 1],
  ],
  QuorateMajorityLost: finding('majority_lost', 1),
  QuorateTokensRunningOut: finding('tokens_expiring'),
  QuorateNoFailureTolerated: [
    ['quorate_tolerated_failures{domain="nodes"}', 1, 0],
    ['quorate_tolerated_failures{domain="zones"}', 0],
  ],
  QuorateNodeNotReady: [
    ['quorate_ready{node="n1",worker="1"}', 1, 0],
    ['quorate_ready{node="n1",worker="2"}', 1, 0],
  ],
  QuorateNodeDegraded: [['quorate_degraded{cause="lagging"}', 0, 1]],
  QuorateRequestErrors: [
    ['quorate_http_requests_total{operation="get",status="404"}', '0+100'],
    ['quorate_http_requests_total{operation="probe",status="503"}', '0+100'],
    ['quorate_http_requests_total{operation="put",status="503"}', '0+1', '0+10'],
  ],
  QuorateSlowRequests: latency('quorate_http_request_duration_seconds'),
  QuorateFrequentLeaderChanges: [['quorate_raft_leader_changes_total', 50, '0+1']],
  QuorateReplicationLag: [
    ['quorate_raft_replication_lag_entries{group="s1",peer="n2"}', 100, 20_000],
    ['quorate_peer_up{peer="n2"}', 1],
  ],
  QuorateProposalsFailing: [['quorate_raft_proposals_failed_total', '0+1', '0+100']],
  QuorateReplicaStopped: [
    ['quorate_raft_damaged', 0, 1],
    ['quorate_raft_unsupported', 0],
  ],
  QuorateReplicaDiverged: [['quorate_raft_diverged', 0, 1]],
  QuoratePoorSpread: finding('poor_spread'),
  QuorateNodesDisagree: finding('auth_incomplete'),
  QuorateAutomationBlocked: finding('automation_blocked'),
  QuoratePlanStalled: [
    ['quorate_plan_state{state="running"}', 1],
    ['quorate_map_epoch', '5+1', 5],
  ],
  QuoratePlanFailed: [['quorate_plan_state{state="failed"}', 0, 1]],
  QuorateDiskFilling: [
    ['quorate_disk_free_bytes', 20, 10],
    ['quorate_disk_size_bytes', 100],
  ],
  QuorateNoSpareCapacity: finding('no_spare_capacity'),
  QuorateDiskFull: [['quorate_disk_low', 0, 1]],
  QuorateQuotaLow: [
    ['quorate_quota_used_bytes{prefix="app/"}', 70, 90],
    ['quorate_quota_limit_bytes{prefix="app/"}', 100],
  ],
  QuorateReplicaAwaitsSpace: [['quorate_replicas_awaiting_space', 0, 1]],
  QuorateSlowDisk: latency('quorate_log_fsync_duration_seconds'),
  QuorateEventLoopSaturated: [['quorate_event_loop_busy_seconds_total', '0+50', '0+59']],
  QuorateConnectionsNearLimit: [
    ['quorate_budget_used{resource="connections"}', 70, 90],
    ['quorate_budget_limit{resource="connections"}', 100],
  ],
  QuorateClockOffset: [['quorate_clock_offset_seconds', 0.5, -2]],
  QuorateClusterClocksWrong: [['quorate_cluster_timestamp_seconds', '10+60', '600+60']],
  QuorateCertificateExpiring: [['quorate_tls_certificate_expiry_timestamp_seconds', 15 * DAY_S, 13 * DAY_S]],
  QuorateCertificateReloadFailed: [['quorate_tls_reload_failures_total', 1, '0+1']],
  QuorateAccessDenials: [['quorate_auth_denials_total', '0+1', '0+100']],
  QuorateLevelDbUnpatched: finding('leveldb_unpatched'),
  // The test's clock starts at 0.
  QuorateBackupOverdue: [['quorate_backup_last_success_timestamp_seconds', -DAY_S, -2 * DAY_S]],
  QuorateRestorePointOverdue: [
    ['quorate_restore_point_age_seconds', 80, 100],
    ['quorate_restore_point_interval_seconds', 10, 10],
  ],
  QuorateBackupCorrupt: [['quorate_backup_corruption_timestamp_seconds', -DAY_S, 1]],
  QuorateVerificationDifferences: [
    ['quorate_verification_shards{result="differences"}', 0, 1],
    ['quorate_verification_shards{result="pending"}', 3],
  ],
  QuorateVerificationOverdue: [
    ['quorate_verification_overdue', 0, 1],
    ['quorate_verification_oldest_timestamp_seconds', -3 * DAY_S],
  ],
  QuorateCollectionNearLimit: [['quorate_redis_collection_near_limit_total', 0, '0+1']],
  QuorateMirrorLagging: [['quorate_mirror_lag_seconds', 2, 600]],
  QuorateRestoreUnfinished: [['quorate_restore_in_progress', 0, 1]],
};

function ruleTest(alert: string, fires: boolean): object {
  const expr = `count(ALERTS{alertname="${alert}",alertstate="firing"})`;
  return {
    interval: '1m',
    input_series: INPUTS[alert]!.map(([series, healthy, failing = healthy]) => ({
      series,
      values: `${fires ? failing : healthy}x70`,
    })),
    promql_expr_test: [{ expr, eval_time: '65m', exp_samples: fires ? [{ labels: '{}', value: 1 }] : [] }],
  };
}

it.skipIf(!HAS_PROMETHEUS)('fires each alert on its failure, and not otherwise', () => {
  expect(Object.keys(INPUTS)).toEqual(RULES.map(({ alert }) => alert));
  const dir = temporaryDirectory();
  const tests = RULES.flatMap(({ alert }) => [ruleTest(alert, false), ruleTest(alert, true)]);
  writeFileSync(
    join(dir, 'tests.json'),
    JSON.stringify({ rule_files: [RULES_FILE], evaluation_interval: '5m', tests }),
  );
  expect(promtool(['test', 'rules', join(dir, 'tests.json')])).toBeNull();
});

it('links each alert to its runbook', () => {
  const path = 'docs/runbooks/alerts.md';
  expect(readRepositoryFile(path).match(/(?<=^### ).*/gm)).toEqual(RULES.map(({ alert }) => alert));
  for (const { alert, annotations } of RULES) expect(annotations.runbook_url).toBe(`${path}#${alert.toLowerCase()}`);
});

it.skipIf(!HAS_PROMETHEUS)('fires an alert for a stopped node, and clears it when the node returns', async () => {
  const cluster = await clusterForTest({ secure: true });
  const prometheus = await startPrometheus(cluster);
  onTestFinished(prometheus.close);
  const labelsOf = async (query: string) => (await prometheus.query(query)).map(({ metric }) => metric);
  const polling = { timeout: 90_000, interval: 500 };
  await expect.poll(() => labelsOf('quorate_peer_up == 1'), polling).toHaveLength(6);
  const nodeDown = () => labelsOf('ALERTS{alertname="QuorateNodeDown"}');
  expect(await nodeDown()).toEqual([]);
  await cluster.kill(cluster.node('n3'));
  await expect
    .poll(() => labelsOf('ALERTS{alertstate="firing"}'), polling)
    .toMatchObject([{ alertname: 'QuorateNodeDown', peer: 'n3' }]);
  expect(cluster.logOf(cluster.node('n1')).match(/"msg":"peer n3 is unreachable"/g)).toHaveLength(1);
  expect(await outputOf(cluster, ['events', '--level=warn'])).toMatch(/warn +n1,n2 +peer n3 is unreachable$/m);
  await cluster.whenReady(cluster.node('n3'));
  await expect.poll(nodeDown, polling).toEqual([]);
});
