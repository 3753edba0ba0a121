/** Tests shard membership changes and leadership transfer on a simulated cluster. */
import { describe, expect, it } from 'vitest';
import type { MembersView } from '../../../src/kv/api/index.ts';
import { expectAll, expectSettled, fill, membersOf } from '../../support/membership.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';

describe('shard membership', () => {
  const done = async (cluster: SimCluster, shard: string): Promise<MembersView> => {
    const fetchMembers = async (): Promise<MembersView> =>
      unwrap(await cluster.settle(cluster.node('n1').admin.members({ id: shard }, 5_000)));
    for (;;) {
      const view = await fetchMembers();
      if (view.waits_for === null) return view;
      await cluster.scheduler.runFor(50);
    }
  };

  it('adds and removes members in one change, and keeps the result', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    await fill(cluster, 'n1');
    const before = membersOf(cluster, 1);
    const add = ['n1', 'n2', 'n3', 'n4'].filter((id) => !before.includes(id));
    const remove = [cluster.leaderOf(1)!];
    const started = unwrap(
      await cluster.settle(cluster.node('n2').admin.changeMembers({ id: 's1', add, remove }, 5_000)),
    );
    expect(started).toMatchObject({ id: 's1', joining: add, leaving: remove });
    const ended = await done(cluster, 's1');
    const after = [...before.filter((id) => !remove.includes(id)), ...add].sort();
    expect([...ended.members].sort()).toEqual(after);
    await expectSettled(cluster);
    expect(cluster.node(remove[0]!).host.has(1)).toBe(false);
    await expectAll(cluster, remove[0]!);
    // The requested count replaces the shard's initial count of three.
    unwrap(await cluster.settle(cluster.node('n2').admin.changeMembers({ id: 's1', add: [], remove: add }, 5_000)));
    await done(cluster, 's1');
    await cluster.scheduler.runFor(5_000);
    expect(membersOf(cluster, 1)).toHaveLength(2);
  });

  it('keeps the replica count when a removal directly follows an addition', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 5, shards: 1 });
    const { admin } = cluster.node('n1');
    const out = membersOf(cluster, 1)[0]!;
    const into = [...cluster.machines.keys()].find((id) => !membersOf(cluster, 1).includes(id))!;
    unwrap(await cluster.settle(admin.changeMembers({ id: 's1', add: [into], remove: [] }, 5_000)));
    let removed = false;
    const remove = async (): Promise<void> => {
      const result = await admin.changeMembers({ id: 's1', add: [], remove: [out] }, 5_000);
      if (result.ok) removed = true;
    };
    // Rejected until the learner is promoted.
    await cluster.until(() => {
      if (!removed) void remove();
      return removed && cluster.controller().changes().length === 0;
    }, `${out} to be removed`);
    const drained = membersOf(cluster, 1)[0]!;
    unwrap(await cluster.settle(admin.removeNode({ id: drained }, 5_000)));
    await cluster.until(() => !membersOf(cluster, 1).includes(drained), `${drained} to be no member`);
    expect(membersOf(cluster, 1)).toHaveLength(3);
  });

  it('replaces all members at once', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 6, shards: 1 });
    await fill(cluster, 'n1');
    const remove = membersOf(cluster, 1);
    const add = [...cluster.machines.keys()].filter((id) => !remove.includes(id));
    unwrap(await cluster.settle(cluster.node('n1').admin.changeMembers({ id: 's1', add, remove }, 5_000)));
    await cluster.until(() => cluster.controller().changes().length === 0, 'the change to end');
    expect(membersOf(cluster, 1)).toEqual(add);
    await expectSettled(cluster);
    await expectAll(cluster, remove[0]!);
  });

  it('gives a returning member a new replica id', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await fill(cluster, 'n1');
    unwrap(await cluster.settle(cluster.node('n1').admin.changeMembers({ id: 's1', add: [], remove: ['n3'] }, 5_000)));
    await done(cluster, 's1');
    await cluster.until(() => !cluster.node('n3').host.has(1), 'n3 to have removed its replica');
    unwrap(await cluster.settle(cluster.node('n1').admin.changeMembers({ id: 's1', add: ['n3'], remove: [] }, 5_000)));
    await done(cluster, 's1');
    await expectSettled(cluster);
    expect(cluster.replica('n3', 1).id).toBeGreaterThan(3);
  });

  it.each([
    [{ add: ['n9'], remove: [] }, 'not_found', /there is no node n9 in the cluster; there are n1, n2, n3/],
    [{ add: [], remove: ['n9'] }, 'not_found', /there is no node n9/],
    [{ add: ['n1'], remove: [] }, 'plan_impossible', /n1 is already a member of s1/],
    [{ add: [], remove: ['n2', 'n3'] }, 'plan_impossible', /s1 needs at least 2 replicas and would be left with 1/],
  ])('rejects the impossible change %o', { tags: 'slow' }, async (request, code, detail) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const rejected = await cluster.settle(cluster.node('n1').admin.changeMembers({ id: 's1', ...request }, 5_000));
    expect(errorOf(rejected)).toMatchObject({ code, detail: expect.stringMatching(detail) });
    const nowhere = await cluster.settle(cluster.node('n1').admin.changeMembers({ id: 's7', ...request }, 5_000));
    expect(errorOf(nowhere).code).toBe('not_found');
  });

  it('rejects a change of a two-replica shard with one node down', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1, replicas: 2 });
    const [first, second] = membersOf(cluster, 1) as [string, string];
    const others = ['n1', 'n2', 'n3', 'n4'].filter((id) => id !== first && id !== second);
    cluster.kill(second);
    await cluster.scheduler.runFor(15_000);
    const request = { add: [others[0]!], remove: [second] };
    const rejected = await cluster.settle(
      cluster.node(others[1]!).admin.changeMembers({ id: 's1', ...request }, 8_000),
    );
    expect(errorOf(rejected)).toMatchObject({
      code: 'no_leader',
      detail: expect.stringContaining(`${second} is down`),
    });
  });

  it('rolls back if the new node is down', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    const before = membersOf(cluster, 1);
    const add = ['n1', 'n2', 'n3', 'n4'].filter((id) => !before.includes(id));
    const asked = before[0]!;
    cluster.kill(add[0]!);
    unwrap(
      await cluster.settle(cluster.node(asked).admin.changeMembers({ id: 's1', add, remove: [before[2]!] }, 5_000)),
    );
    const twice = await cluster.settle(cluster.node(asked).admin.changeMembers({ id: 's1', add, remove: [] }, 5_000));
    expect(errorOf(twice).code).toBe('conflict');
    await cluster.until(() => cluster.controller().changes().length === 0, 'the change to be aborted', 120_000);
    expect(membersOf(cluster, 1)).toEqual(before);
    await cluster.start(add[0]!);
    await expectSettled(cluster);
  });

  it('rolls back if the learner is corrupt', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    await fill(cluster, 'n1');
    const before = membersOf(cluster, 1);
    const add = ['n1', 'n2', 'n3', 'n4'].filter((id) => !before.includes(id));
    unwrap(await cluster.settle(cluster.node('n1').admin.changeMembers({ id: 's1', add, remove: [] }, 5_000)));
    await cluster.until(() => cluster.node(add[0]!).host.get(1) !== undefined, 'the replica to be created');
    cluster.replica(add[0]!, 1).reportReadError(new Error('this row is not what was written'));
    await cluster.until(() => cluster.controller().changes().length === 0, 'the change to be aborted', 120_000);
    expect(membersOf(cluster, 1)).toEqual(before);
    // The desired replica count is rolled back too.
    await cluster.scheduler.runFor(10_000);
    expect(membersOf(cluster, 1)).toEqual(before);
    // A retry creates a new replica.
    unwrap(await cluster.settle(cluster.node('n1').admin.changeMembers({ id: 's1', add, remove: [] }, 5_000)));
    await done(cluster, 's1');
    expect(membersOf(cluster, 1)).toEqual([...before, ...add].sort());
  });

  it('rolls back if the leader cannot reach the learner', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    await cluster.until(() => cluster.leaderOf(1) !== null && cluster.leaderOf(2) !== null, 'leaders');
    // The controller's leader can still reach the learner.
    const shard = [1, 2].find((id) => cluster.leaderOf(id) !== cluster.leaderOf(0))!;
    const before = membersOf(cluster, shard);
    const [learner] = ['n1', 'n2', 'n3', 'n4'].filter((id) => !before.includes(id)) as [string];
    const leader = cluster.leaderOf(shard)!;
    cluster.network.partition(leader, learner);
    const request = { add: [learner], remove: [] };
    unwrap(await cluster.settle(cluster.node(leader).admin.changeMembers({ id: `s${shard}`, ...request }, 5_000)));
    await cluster.until(() => cluster.controller().changes().length > 0, 'the change');
    await cluster.until(() => cluster.controller().changes().length === 0, 'the change to be aborted', 240_000);
    expect(membersOf(cluster, shard)).toEqual(before);
    expect(cluster.warnings.join()).toContain('membership change aborted');
    cluster.heal();
    await expectSettled(cluster);
  });

  it('rejects a removal that leaves no reachable majority', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n3');
    await cluster.scheduler.runFor(15_000);
    const leader = cluster.leaderOf(1)!;
    const other = ['n1', 'n2'].find((id) => id !== leader)!;
    const rejected = await cluster.settle(
      cluster.node(leader).admin.changeMembers({ id: 's1', add: [], remove: [other] }, 5_000),
    );
    expect(errorOf(rejected)).toMatchObject({ code: 'plan_impossible', detail: expect.stringContaining('n3 is down') });
  });

  it('rolls back a removal if a remaining replica is corrupt', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const leader = cluster.leaderOf(1)!;
    const before = membersOf(cluster, 1);
    const [damaged, other] = before.filter((id) => id !== leader) as [string, string];
    cluster.replica(damaged, 1).reportReadError(new Error('this row is not what was written'));
    await cluster.scheduler.runFor(5_000);
    const request = { add: [], remove: [other] };
    unwrap(await cluster.settle(cluster.node(leader).admin.changeMembers({ id: 's1', ...request }, 5_000)));
    await cluster.until(() => cluster.controller().changes().length === 0, 'the change to be aborted');
    expect(membersOf(cluster, 1)).toEqual(before);
    const instead = { add: [], remove: [damaged] };
    unwrap(await cluster.settle(cluster.node(leader).admin.changeMembers({ id: 's1', ...instead }, 5_000)));
    await done(cluster, 's1');
    expect(membersOf(cluster, 1)).toEqual([leader, other].sort());
  });

  it('transfers leadership permanently', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
    const to = ['n1', 'n2', 'n3'].find((id) => id !== cluster.leaderOf(1))!;
    const view = unwrap(await cluster.settle(cluster.node('n1').admin.transferLeader({ id: 's1', to }, 5_000)));
    expect(view).toMatchObject({ id: 's1', leader: to });
    await cluster.scheduler.runFor(60_000);
    expect(cluster.leaderOf(1)).toBe(to);
    const wrong = await cluster.settle(cluster.node('n1').admin.transferLeader({ id: 's1', to: 'n9' }, 5_000));
    expect(errorOf(wrong)).toMatchObject({ code: 'not_found', detail: expect.stringMatching(/there is no node n9/) });
  });

  it('completes a transfer to an unreachable member when it returns', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const leader = cluster.leaderOf(1)!;
    const to = ['n1', 'n2', 'n3'].find((id) => id !== leader && id !== cluster.leaderOf(0))!;
    cluster.isolate(to);
    const asked = await cluster.settle(cluster.node(leader).admin.transferLeader({ id: 's1', to }, 3_000));
    cluster.heal();
    await cluster.until(() => cluster.leaderOf(1) === to, 'it to lead');
    expect(errorOf(asked)).toMatchObject({
      code: 'outcome_unknown',
      detail: expect.stringContaining(`${to} will lead`),
    });
  });

  it('rejects a transfer to a non-member', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    const other = ['n1', 'n2', 'n3', 'n4'].find((id) => !membersOf(cluster, 1).includes(id))!;
    const wrong = await cluster.settle(cluster.node('n1').admin.transferLeader({ id: 's1', to: other }, 5_000));
    expect(errorOf(wrong)).toMatchObject({
      code: 'invalid_argument',
      detail: `to: ${other} is not a voting member of s1`,
    });
  });
});
