/** Tests automatic rebuilds of replicas on dead nodes, their reporting, and the `rebuild_after` setting. */
import { describe, expect, it } from 'vitest';
import type { MissingReplicaView } from '../../../src/kv/api/index.ts';
import { expectAll, expectSettled, fill, joined, left, mapOf, membersOf } from '../../support/membership.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const MINUTE_MS = 60_000;
/** A node counts as down after 10 s without a heartbeat. */
const DOWN_MS = 12_000;

const setRebuildAfter = async (cluster: SimCluster, by: string, rebuildAfterMs: number | null): Promise<void> => {
  const view = unwrap(
    await cluster.settle(
      cluster
        .node(by)
        .admin.changeSettings({ rebuild_after: rebuildAfterMs === null ? null : `${rebuildAfterMs}ms` }, 8_000),
    ),
  );
  expect(view.rebuild_after === null).toBe(rebuildAfterMs === null);
};

const missing = async (cluster: SimCluster, by: string): Promise<readonly MissingReplicaView[]> =>
  unwrap(await cluster.settle(cluster.node(by).admin.cluster({}, 2_000))).missing_replicas;

const isMember = (cluster: SimCluster, node: string): boolean =>
  cluster.leaderOf(0) !== null &&
  [0, ...mapOf(cluster).shards.map(({ id }) => id)].some((group) => membersOf(cluster, group).includes(node));

const replaced = (cluster: SimCluster, node: string): Promise<number> =>
  cluster.until(
    () => cluster.leaderOf(0) !== null && !isMember(cluster, node) && cluster.controller().changes().length === 0,
    `${node} to be replaced`,
    240_000,
  );

describe('a node that stays down', () => {
  it('is replaced only once rebuilds are enabled, and deletes its old replicas on return', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    await fill(cluster, 'n1');
    await cluster.join('n4', ['n1']);
    await joined(cluster, 'n4');
    const spread = (): boolean => [1, 2].some((group) => membersOf(cluster, group).includes('n4'));
    await cluster.until(() => spread() && cluster.controller().changes().length === 0, 'n4 to have its share');
    await expectSettled(cluster);
    const gone = membersOf(cluster, 1)[0]!;
    const via = ['n1', 'n2', 'n3', 'n4'].find((id) => id !== gone)!;
    cluster.kill(gone);
    await cluster.scheduler.runFor(5 * MINUTE_MS);
    expect(isMember(cluster, gone)).toBe(true);
    const held = [0, 1, 2].filter((group) => membersOf(cluster, group).includes(gone));
    expect(await missing(cluster, via)).toEqual(
      held.map((group) => ({
        group: group === 0 ? 'controller' : `s${group}`,
        node: gone,
        since: expect.stringMatching(/^\d{4}-\d\d-\d\dT/),
        state: 'blocked',
        reason: expect.stringContaining('rebuilds are disabled'),
      })),
    );
    await setRebuildAfter(cluster, via, 10_000);
    await replaced(cluster, gone);
    expect(await missing(cluster, via)).toEqual([]);
    await expectSettled(cluster);
    await expectAll(cluster, via);
    await cluster.start(gone);
    await expectSettled(cluster);
    for (const group of [0, 1, 2]) {
      await cluster.until(
        () => cluster.node(gone).host.has(group) === membersOf(cluster, group).includes(gone),
        `${gone} to hold what it should of group ${group}`,
      );
    }
    await cluster.until(() => cluster.node(gone).admin.readiness().ready, `${gone} to be ready again`);
    await expectAll(cluster, gone);
    expect(cluster.errors).toEqual([]);
  });

  it('loses no data if it returns during the rebuild', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 3, seed: 2 });
    await fill(cluster, 'n2');
    const gone = cluster.leaderOf(1)!;
    const via = ['n1', 'n2', 'n3', 'n4'].find((id) => id !== gone)!;
    await setRebuildAfter(cluster, via, 2_000);
    cluster.kill(gone);
    await cluster.until(
      () =>
        cluster.leaderOf(0) !== null &&
        cluster
          .controller()
          .changes()
          .some(({ rebuild }) => rebuild === true),
      'the first rebuild',
    );
    const before = cluster.controller().changes();
    const reported = (await missing(cluster, via)).filter(({ state }) => state === 'rebuilding');
    // The next rebuild can begin while the status is being collected.
    const rebuilding = [...before, ...cluster.controller().changes()].map(({ group }) => group);
    for (const { group, reason } of reported) {
      expect(rebuilding.map((id) => (id === 0 ? 'controller' : `s${id}`))).toContain(group);
      expect(reason).toMatch(/^it is being rebuilt on n\d$/);
    }
    await cluster.start(gone);
    for (let i = 0; i < 40; i++) expect((await cluster.put(via, `amid-${i}`, 'v')).kind).toBe('stored');
    await expectSettled(cluster);
    await cluster.until(() => cluster.node(gone).admin.readiness().ready, `${gone} to be ready again`);
    await expectAll(cluster, gone);
    for (let i = 0; i < 40; i++) expect(await cluster.value(gone, `amid-${i}`)).toBe('v');
    expect(cluster.errors).toEqual([]);
  });

  it('finds a fully replaced controller on return, despite a leader change', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n1');
    await cluster.until(() => cluster.leaderOf(0) !== null, 'another leader');
    await setRebuildAfter(cluster, 'n2', 10_000);
    for (const id of ['n4', 'n5', 'n6']) {
      await cluster.join(id, ['n2', 'n3']);
      await joined(cluster, id);
    }
    await replaced(cluster, 'n1');
    for (const id of ['n2', 'n3']) {
      unwrap(await cluster.settle(cluster.node('n4').admin.removeNode({ id }, 8_000)));
      await left(cluster, id);
      cluster.kill(id);
    }
    await cluster.start('n1');
    await cluster.until(() => cluster.node('n1').maps.epoch === mapOf(cluster).epoch, 'n1 to know the map');
    const leader = cluster.leaderOf(0)!;
    cluster.kill(leader);
    await cluster.scheduler.runFor(5_000);
    await cluster.start(leader);
    // No further map update tells n1 where the controller is.
    await cluster.until(() => cluster.node('n1').host.groups().length === 0, 'n1 to remove what it held');
    await expectSettled(cluster);
    expect(cluster.errors).toEqual([]);
  });

  it('is not replaced in a two-replica shard', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1, replicas: 2 });
    const [stays, gone] = membersOf(cluster, 1) as [string, string];
    await setRebuildAfter(cluster, 'n1', 1_000);
    cluster.kill(gone);
    await cluster.scheduler.runFor(MINUTE_MS);
    expect(membersOf(cluster, 1)).toEqual([stays, gone].sort());
    const reported = await missing(cluster, stays);
    expect(reported.find(({ group }) => group === 's1')).toMatchObject({
      node: gone,
      state: 'blocked',
      reason: 'cannot rebuild without a majority: 1 of 2 required members reachable',
    });
    // Its controller replica, if any, is replaced regardless.
    expect(membersOf(cluster, 0)).not.toContain(gone);
  });

  it('is replaced only when another node can take its replicas', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await setRebuildAfter(cluster, 'n2', 1_000);
    cluster.kill('n3');
    await cluster.scheduler.runFor(MINUTE_MS);
    for (const { state, reason } of await missing(cluster, 'n1')) {
      expect([state, reason]).toEqual(['blocked', expect.stringContaining('no node can take it')]);
    }
    await setRebuildAfter(cluster, 'n2', 10 * MINUTE_MS);
    await cluster.join('n4', ['n1']);
    await joined(cluster, 'n4');
    await cluster.scheduler.runFor(2_000);
    for (const { state, reason } of await missing(cluster, 'n1')) {
      expect([state, reason]).toEqual(['waiting', 'it will be rebuilt once the node has been down for 10m']);
    }
    await setRebuildAfter(cluster, 'n2', 1_000);
    await replaced(cluster, 'n3');
    await expectSettled(cluster);
  });

  it('is replaced in a retiring shard that still has slots', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    await fill(cluster, 'n1');
    await setRebuildAfter(cluster, 'n1', 10_000);
    const slow = { shards: 1, dry_run: false, max_rate_bytes: 1 };
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard(slow, 8_000)));
    const [retiring] = cluster.controller().runningPlan()!.retiring as [number];
    const gone = membersOf(cluster, retiring).find((id) => id !== cluster.leaderOf(0))!;
    cluster.kill(gone);
    await replaced(cluster, gone);
    expect(cluster.controller().runningPlan()?.retiring).toEqual([retiring]);
    expect(membersOf(cluster, retiring)).toHaveLength(3);
  });

  it('is not replaced after all processes were paused', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    await setRebuildAfter(cluster, 'n1', 20_000);
    const before = [0, 1, 2].map((group) => membersOf(cluster, group));
    for (const machine of cluster.machines.values()) machine.clock!.pause();
    await cluster.scheduler.runFor(10 * MINUTE_MS);
    // One node resumes later than the others.
    const late = membersOf(cluster, 1).find((id) => id !== cluster.leaderOf(0))!;
    for (const machine of cluster.machines.values()) if (machine.id !== late) machine.clock!.resume();
    await cluster.scheduler.runFor(5_000);
    cluster.machine(late).clock!.resume();
    await cluster.scheduler.runFor(MINUTE_MS);
    await expectSettled(cluster);
    expect([0, 1, 2].map((group) => membersOf(cluster, group))).toEqual(before);
  });

  it('is not replaced while the controller has no quorum', async () => {
    const cluster = await SimCluster.healthy({ nodes: 5, shards: 1, seed: 4 });
    await setRebuildAfter(cluster, 'n1', 1_000);
    // Kill three of the five controller members, but only one member of s1.
    const members = membersOf(cluster, 1);
    const others = ['n1', 'n2', 'n3', 'n4', 'n5'].filter((id) => !members.includes(id));
    for (const id of [...others, members[0]!]) cluster.kill(id);
    await cluster.scheduler.runFor(DOWN_MS + 10_000);
    const reported = (await missing(cluster, members[1]!)).find(({ group }) => group === 's1');
    expect(reported).toMatchObject({
      node: members[0],
      state: 'blocked',
      reason: expect.stringContaining('controller'),
    });
  });
});

describe('cluster settings', () => {
  it('are the same on every node and survive failover and a full restart', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    const shown = async (id: string) => unwrap(await cluster.settle(cluster.node(id).admin.settings({}, 8_000)));
    expect(await shown('n4')).toEqual({
      rebuild_after: null,
      auto_replace: false,
      auto_split_bytes: null,
      verify_every: '24h',
      audit_writes: [],
    });
    const set = await cluster.settle(cluster.node('n4').admin.changeSettings({ rebuild_after: '90s' }, 8_000));
    expect(unwrap(set)).toEqual({
      rebuild_after: '90s',
      auto_replace: false,
      auto_split_bytes: null,
      verify_every: '24h',
      audit_writes: [],
    });
    const leader = cluster.leaderOf(0)!;
    cluster.kill(leader);
    await cluster.until(() => cluster.leaderOf(0) !== null, 'another leader');
    for (const id of ['n1', 'n2', 'n3', 'n4'])
      if (id !== leader)
        expect(await shown(id)).toEqual({
          rebuild_after: '90s',
          auto_replace: false,
          auto_split_bytes: null,
          verify_every: '24h',
          audit_writes: [],
        });
    for (const id of ['n1', 'n2', 'n3', 'n4']) if (id !== leader) cluster.kill(id, 'power-cut');
    for (const id of ['n1', 'n2', 'n3', 'n4']) await cluster.start(id);
    await cluster.untilHealthy();
    expect(await shown('n2')).toEqual({
      rebuild_after: '90s',
      auto_replace: false,
      auto_split_bytes: null,
      verify_every: '24h',
      audit_writes: [],
    });
    unwrap(await cluster.settle(cluster.node('n1').admin.changeSettings({ rebuild_after: '3600s' }, 8_000)));
    expect(await shown('n3')).toEqual({
      rebuild_after: '1h',
      auto_replace: false,
      auto_split_bytes: null,
      verify_every: '24h',
      audit_writes: [],
    });
  });

  it('reject invalid values, and time out without a controller quorum', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const { admin } = cluster.node('n1');
    expect(errorOf(await cluster.settle(admin.changeSettings({ rebuild_after: '5ms' }, 3_000))).code).toBe(
      'invalid_argument',
    );
    cluster.kill('n2');
    cluster.kill('n3');
    await cluster.scheduler.runFor(5_000);
    const fromMs = cluster.scheduler.nowMs;
    expect(errorOf(await cluster.settle(admin.settings({}, 1_000))).code).toBe('unavailable');
    expect(errorOf(await cluster.settle(admin.changeSettings({ rebuild_after: null }, 1_000))).code).toMatch(
      /^(no_leader|outcome_unknown)$/,
    );
    expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(2_300);
  });
});
