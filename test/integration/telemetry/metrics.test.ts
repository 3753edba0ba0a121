/** The values of a node's metrics across failures and plans. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { scraperOf } from '../../support/scrape.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { keyOn, run, transfer } from '../txn/helpers.ts';

/** Per record, with the content type `text/plain`. */
const METADATA_BYTES = 40;

/** Starts a cluster, and scrapes the leader of `group`. */
async function start(group: number, options: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  await cluster.scheduler.runFor(1_000);
  const leader = cluster.leaderOf(group)!;
  const [follower = '', other = ''] = [...cluster.machines.keys()].filter((id) => id !== leader);
  return { cluster, leader, follower, other, scrape: scraperOf(cluster, leader) };
}

it('records the latency of every request, in seconds, when operations alternate', async () => {
  const { cluster, leader, scrape } = await start(1);
  const { requests } = cluster.node(leader).monitor;
  for (let i = 0; i < 400; i++) {
    requests.recordRequest('put', 200, 5);
    requests.recordRequest('get', 200, 0.5);
  }
  expect(await scrape('http_request_duration_seconds_count')).toEqual({ put: 400, get: 400 });
  expect(await scrape('http_request_duration_seconds_sum')).toEqual({ put: 2, get: 0.2 });
  expect(await scrape('http_request_duration_seconds_bucket')).toMatchObject({ 'put 0.0025': 0, 'put 0.005': 400 });
  expect(await scrape('http_requests_total')).toMatchObject({ 'get 200': 400, 'get 503': 0 });
});

it('counts transactions and watch events from zero', async () => {
  const { cluster, scrape } = await start(1);
  expect(await scrape('watch_events_total')).toMatchObject({ put: 0, error: 0 });
  expect(await scrape('txn_attempts_total')).toMatchObject({ 'parallel committed': 0 });
  await run(cluster, transfer(keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')));
  expect(await scrape('txn_attempts_total')).toMatchObject({ 'parallel committed': 1, 'parallel locked': 0 });
  expect([await scrape('txn_records'), await scrape('txn_locked_keys')]).toMatchObject([{ s1: 1 }, { s1: 0 }]);
});

it('shows a follower that stops, lags and catches up from a snapshot', { tags: 'slow' }, async () => {
  const { cluster, leader, follower, other, scrape } = await start(1, { shards: 1, raft: { snapshotLogBytes: 4_096 } });
  const commits = (await scrape('raft_commit_duration_seconds_count'))['']!;
  cluster.kill(follower);
  await cluster.scheduler.runFor(4_000);
  for (let i = 10; i < 30; i++) await cluster.put(leader, `k${i}`, 'v'.repeat(997));
  expect(await scrape('peer_up')).toEqual({ [follower]: 0, [other]: 1 });
  expect(await scrape('raft_replication_lag_entries')).toMatchObject({ [`s1 ${follower}`]: 20, [`s1 ${other}`]: 0 });
  expect([await scrape('shard_keys'), await scrape('shard_logical_bytes')]).toEqual([
    { s1: 20 },
    { s1: 20 * (1_000 + METADATA_BYTES) },
  ]);
  expect(await scrape('raft_commit_duration_seconds_count')).toEqual({ '': commits + 20 });
  await cluster.start(follower);
  await cluster.scheduler.runFor(3_000);
  expect(await scrape('raft_replication_lag_entries')).toMatchObject({ [`s1 ${follower}`]: 0 });
  expect(await scrape('raft_snapshots_total')).toMatchObject({ sent: 1, installed: 0 });
  expect(await scraperOf(cluster, follower)('raft_snapshots_total')).toEqual({ sent: 0, failed: 0, installed: 1 });
});

it('shows an isolated leader, its successor and its failed proposal', { tags: 'slow' }, async () => {
  const { cluster, leader, scrape } = await start(1, { shards: 1 });
  expect(await scrape('raft_leader_changes_total')).toMatchObject({ s1: 0 });
  expect(await scrape('raft_proposals_failed_total')).toMatchObject({ superseded: 0 });
  cluster.isolate(leader);
  void cluster.send(leader, put('k', 'v'));
  await cluster.scheduler.runFor(5_000);
  expect(await scrape('raft_has_leader')).toEqual({ controller: 0, s1: 0 });
  expect(await scrape('raft_proposals_pending')).toMatchObject({ s1: 1 });
  cluster.heal();
  await cluster.until(() => cluster.replica(leader, 1).pendingProposals === 0, 'the new leader');
  expect(await scrape('raft_leader_changes_total')).toMatchObject({ s1: 1 });
  expect(await scrape('raft_proposals_failed_total')).toMatchObject({ superseded: 1 });
});

it('follows a plan, and drops the series of the shard that it retires', { tags: 'slow' }, async () => {
  const { cluster, leader, scrape } = await start(0);
  const groupMetrics = ['raft_leader_changes_total', 'raft_damaged', 'raft_diverged', 'state_bytes', 'shard_keys'];
  for (const metric of groupMetrics) expect(await scrape(metric), metric).toHaveProperty('s2');
  await cluster.put(leader, keyOn(cluster, 2, 'a'), 'v');
  unwrap(await cluster.settle(cluster.node(leader).admin.reshard({ shards: 1, dry_run: false }, 8_000)));
  expect(await scrape('plan_state')).toMatchObject({ running: 1, done: 0 });
  expect([await scrape('plan_slots'), await scrape('plan_moved_slots')]).toEqual([{ '': 8_192 }, { '': 0 }]);
  await cluster.untilPlanEnds();
  expect([await scrape('plan_moved_slots'), await scrape('plan_moved_keys')]).toEqual([{ '': 8_192 }, { '': 1 }]);
  expect(await scrape('migration_pause_seconds_count')).toEqual({ '': cluster.controller().latestPlan()!.receipts });
  expect(cluster.node(leader).host.has(2)).toBe(true);
  for (const metric of groupMetrics) expect(await scrape(metric), metric).not.toHaveProperty('s2');
});

it('drops the series of a removed peer and of its replicas', { tags: 'slow' }, async () => {
  const { cluster, leader, scrape } = await start(0, { nodes: 4 });
  const scrapeRemoved = scraperOf(cluster, 'n4');
  expect(await scrape('peer_up')).toHaveProperty('n4');
  expect(await scrapeRemoved('raft_leader')).not.toEqual({});
  unwrap(await cluster.settle(cluster.node(leader).admin.removeNode({ id: 'n4' }, 8_000)));
  await cluster.until(() => cluster.node(leader).maps.map?.nodes.length === 3, 'the removal');
  expect(await scrape('peer_up')).not.toHaveProperty('n4');
  expect(await scrapeRemoved('raft_leader')).toEqual({});
});

it('reports current values to concurrent scrapes after the wall clock is set back', { tags: 'slow' }, async () => {
  const { cluster, leader, scrape } = await start(1, { shards: 1 });
  await scrape('shard_keys');
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() - 3_600_000 });
  onTestFinished(() => void vi.useRealTimers());
  await cluster.put(leader, 'k', 'v');
  expect(await Promise.all([scrape('shard_keys'), scrape('shard_keys')])).toEqual([{ s1: 1 }, { s1: 1 }]);
});
