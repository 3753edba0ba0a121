/** The leadership of a shard whose snapshot would take minutes, while one of its followers is behind. */
import { afterEach, expect, it, vi } from 'vitest';
import { NodeHealth } from '../../../src/kv/cluster/peers/node-health.ts';
import type { Problem } from '../../../src/kv/cluster/peers/node-liveness.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

afterEach(() => vi.restoreAllMocks());

/** Moves the leadership away from the preferred leader, and writes `kilobytes` while the third member is down. */
async function setUp(kilobytes: number) {
  vi.spyOn(KvStateMachine.prototype, 'sizeBytes').mockReturnValue(2 ** 30);
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, raft: { snapshotLogBytes: 40_000 } });
  const members = cluster
    .controller()
    .map()!
    .shards[0]!.members.map(({ node }) => node);
  const [preferred, leader, behind] = members as [string, string, string];
  const write = () => cluster.put(leader, 'key', 'v'.repeat(1_000));
  await cluster.chooseLeader(1, leader);
  while (cluster.replica(leader, 1).logBytes < 37_000) await write();
  cluster.kill(behind);
  for (let i = 0; i < kilobytes; i++) await write();
  async function expectCatchUpFromLog(): Promise<void> {
    await cluster.start(behind);
    await cluster.until(() => cluster.replica(behind, 1).applied >= cluster.replica(leader, 1).commit, 'the catch-up');
    expect(cluster.node(behind).host.stats.snapshots.installed).toBe(0);
  }
  return { cluster, preferred, leader, expectCatchUpFromLog };
}

it('returns to the preferred leader only after the follower has caught up', async () => {
  const { cluster, preferred, leader, expectCatchUpFromLog } = await setUp(100);
  await cluster.scheduler.runFor(40_000);
  expect(cluster.leaderOf(1)).toBe(leader);
  await expectCatchUpFromLog();
  await cluster.until(() => cluster.leaderOf(1) === preferred, 'the preferred leader', 60_000);
});

it.each([
  ['stays', 'lagging'],
  ['moves', 'disk_stalled'],
] as const)('%s if the leader reports %s', async (outcome, cause) => {
  const { cluster, leader } = await setUp(100);
  const problems: Problem[] = [{ cause, groups: null }];
  vi.spyOn(NodeHealth.prototype, 'problemsOf').mockImplementation((node) => (node === leader ? problems : []));
  await cluster.scheduler.runFor(5_000);
  expect(cluster.leaderOf(1) === leader ? 'stays' : 'moves').toBe(outcome);
});

it('can move without a snapshot if the follower is only a little behind a compaction', async () => {
  const { cluster, preferred, leader, expectCatchUpFromLog } = await setUp(5);
  await cluster.until(() => cluster.replica(preferred, 1).logBytes < 20_000, 'a compaction');
  cluster.replica(leader, 1).transferLeader(preferred);
  await cluster.until(() => cluster.leaderOf(1) === preferred, 'the transfer');
  await expectCatchUpFromLog();
});
