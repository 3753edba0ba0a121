/** Tests joining and draining nodes, node labels and leader balancing on a simulated cluster. */
import { describe, expect, it } from 'vitest';
import { groupsOf } from '../../../src/shardctrl/index.ts';
import { expectAll, expectSettled, fill, joined, left, mapOf, membersOf } from '../../support/membership.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const untilReplicaCounts = (cluster: SimCluster, replicas: Readonly<Record<string, number>>): Promise<number> =>
  cluster.until(
    () => {
      if (cluster.leaderOf(0) === null || cluster.controller().changes().length > 0) return false;
      const shards = mapOf(cluster).shards;
      const count = (id: string): number =>
        shards.filter((shard) => shard.members.some(({ node }) => node === id)).length;
      return Object.entries(replicas).every(([id, expected]) => count(id) === expected);
    },
    `replicas ${JSON.stringify(replicas)}`,
  );

describe('a joining node', () => {
  it('receives replicas and data, and loses them when drained', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 4 });
    await fill(cluster, 'n1');
    await cluster.join('n4', ['n2']);
    await joined(cluster, 'n4');
    await untilReplicaCounts(cluster, { n1: 3, n2: 3, n3: 3, n4: 3 });
    await expectSettled(cluster);
    await expectAll(cluster, 'n4');
    unwrap(await cluster.settle(cluster.node('n1').admin.removeNode({ id: 'n4' }, 5_000)));
    await left(cluster, 'n4');
    await cluster.until(() => cluster.node('n4').host.groups().length === 0, 'n4 to have removed its replicas');
    await cluster.until(() => !cluster.node('n4').admin.readiness().ready, 'n4 to know that it has left');
    cluster.kill('n4');
    await expectSettled(cluster);
    await expectAll(cluster, 'n1');
    expect(cluster.errors).toEqual([]);
  });

  it('rejoins after a restart although its seed is down', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    await cluster.join('n4', ['n3']);
    await joined(cluster, 'n4');
    await untilReplicaCounts(cluster, { n4: 1 });
    cluster.kill('n4');
    cluster.kill('n3');
    await cluster.start('n4');
    await cluster.until(() => cluster.node('n4').admin.readiness().ready, 'n4 to be ready again');
  });

  it('raises groups from two members to the default of three', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 2, shards: 2, replicas: null });
    await fill(cluster, 'n1');
    expect(membersOf(cluster, 1)).toEqual(['n1', 'n2']);
    await cluster.join('n3', ['n1']);
    await joined(cluster, 'n3');
    await cluster.until(
      () => [0, 1, 2].every((group) => membersOf(cluster, group).length === 3),
      'three members everywhere',
    );
    await expectSettled(cluster);
    cluster.kill('n1');
    await cluster.until(() => [0, 1, 2].every((group) => cluster.leaderOf(group) !== null), 'leaders without n1');
    await expectAll(cluster, 'n3');
  });

  it('finds the controller after it moved during an outage', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, replicas: 2 });
    for (const id of ['n4', 'n5', 'n6']) {
      await cluster.join(id, ['n1', 'n2']);
      await joined(cluster, id);
    }
    await cluster.until(
      () => cluster.controller().changes().length === 0 && membersOf(cluster, 0).length === 5,
      'five',
    );
    const offline = membersOf(cluster, 0).find(
      (id) => !membersOf(cluster, 1).includes(id) && id !== cluster.leaderOf(0),
    )!;
    cluster.kill(offline);
    for (const id of ['n7', 'n8', 'n9']) {
      await cluster.join(id, ['n1', 'n2', 'n3', 'n4', 'n5', 'n6']);
      await joined(cluster, id);
    }
    const oldMembers = membersOf(cluster, 0).filter((id) => id !== offline);
    for (const id of oldMembers) {
      unwrap(await cluster.settle(cluster.node('n9').admin.removeNode({ id }, 8_000)));
      await left(cluster, id);
      cluster.kill(id);
    }
    await cluster.start(offline);
    await cluster.until(
      () => cluster.node(offline).maps.epoch === mapOf(cluster).epoch,
      'the restarted node to get the map',
    );
  });

  it.each([
    ['at the same address', false],
    ['at a new address, with updated seeds', true],
  ])('rejoins after all other nodes were replaced, %s', { tags: 'slow' }, async (_, moves) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await fill(cluster, 'n1');
    cluster.kill('n1');
    await cluster.until(() => cluster.leaderOf(0) !== null, 'another leader');
    // Once n1 counts as down, a drain needs three other nodes to remain.
    for (const id of ['n4', 'n5', 'n6']) {
      await cluster.join(id, ['n2', 'n3']);
      await joined(cluster, id);
    }
    for (const id of ['n2', 'n3']) {
      unwrap(await cluster.settle(cluster.node('n4').admin.removeNode({ id }, 8_000)));
      await left(cluster, id);
      cluster.kill(id);
    }
    if (moves) {
      cluster.machine('n1').address = 'n1:7201';
      cluster.bootstrap.nodes = new Map(['n1', 'n4', 'n5'].map((id) => [id, cluster.machine(id).address]));
    }
    await cluster.start('n1');
    await cluster.until(
      () => cluster.node('n1').maps.epoch === mapOf(cluster).epoch,
      'the restarted node to get the map',
    );
    await expectSettled(cluster);
    expect(cluster.errors).toEqual([]);
  });

  it('is rejected if its id is in use or was removed permanently', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, replicas: 2 });
    cluster.kill('n3');
    cluster.wipe('n3', 'everything');
    await cluster.start('n3').catch(() => undefined);
    await cluster.scheduler.runFor(5_000);
    expect(mapOf(cluster).nodes.find((node) => node.id === 'n3')!.incarnation).toBe('i-n3');
    unwrap(await cluster.settle(cluster.node('n1').admin.removeNode({ id: 'n3', permanent: true }, 5_000)));
    await left(cluster, 'n3');
    await cluster.scheduler.runFor(5_000);
    expect(mapOf(cluster).nodes.map((node) => node.id)).toEqual(['n1', 'n2']);
  });

  it('can be added by its peer address', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.join('n4', ['nowhere']);
    await cluster.scheduler.runFor(3_000);
    expect(mapOf(cluster).nodes).toHaveLength(3);
    const node = unwrap(await cluster.settle(cluster.node('n2').admin.addNode({ peer: 'n4:7101' }, 8_000)));
    expect(node).toMatchObject({ id: 'n4', peer: 'n4:7101', http: 'n4:80' });
    const again = unwrap(await cluster.settle(cluster.node('n1').admin.addNode({ peer: 'n4:7101' }, 8_000)));
    expect(again.id).toBe('n4');
    // A rejected node is accepted once it has a new incarnation.
    await cluster.join('n5', ['nowhere']);
    cluster.kill('n5');
    cluster.machine('n5').incarnation = cluster.machine('n4').incarnation;
    await cluster.start('n5');
    const duplicate = await cluster.settle(cluster.node('n1').admin.addNode({ peer: 'n5:7101' }, 8_000));
    expect(errorOf(duplicate)).toMatchObject({ code: 'conflict', detail: expect.stringContaining('copy') });
    cluster.kill('n5');
    cluster.machine('n5').incarnation = 'its own';
    await cluster.start('n5');
    expect(unwrap(await cluster.settle(cluster.node('n1').admin.addNode({ peer: 'n5:7101' }, 8_000))).id).toBe('n5');
    const nobody = await cluster.settle(cluster.node('n1').admin.addNode({ peer: 'n9:7101' }, 3_000));
    expect(errorOf(nobody)).toMatchObject({ code: 'unavailable', detail: expect.stringContaining('n9:7101') });
  });

  it('has an unknown outcome if the controller times out', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.join('n4', ['nowhere']);
    for (const id of ['n2', 'n3']) cluster.kill(id);
    const added = await cluster.settle(cluster.node('n1').admin.addNode({ peer: 'n4:7101' }, 3_000));
    expect(errorOf(added)).toMatchObject({ code: 'outcome_unknown', detail: expect.stringContaining('n4') });
  });
});

describe('node labels', { tags: 'slow' }, () => {
  const labels = { zone: 'z'.repeat(256) };
  const writtenIn = async (cluster: SimCluster, timeMs: number): Promise<number> => {
    const { applied } = cluster.replica(cluster.leaderOf(0)!, 0);
    await cluster.scheduler.runFor(timeMs);
    return cluster.replica(cluster.leaderOf(0)!, 0).applied - applied;
  };

  it('ignores an oversized label of a member without filling the log', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const id = ['n1', 'n2', 'n3'].find((node) => node !== cluster.leaderOf(0))!;
    cluster.kill(id);
    cluster.machine(id).labels = labels;
    await cluster.start(id);
    await cluster.untilHealthy();
    await cluster.scheduler.runFor(20_000);
    expect(await writtenIn(cluster, 10_000)).toBe(0);
    expect(mapOf(cluster).nodes.find((node) => node.id === id)!.labels).toEqual({});
  });

  it("keeps new labels when the controller's new leader has stale ones", async () => {
    const cluster = await SimCluster.healthy({ nodes: 5, shards: 1 });
    const leader = cluster.leaderOf(0)!;
    const [node, partitioned] = [...cluster.machines.keys()].filter((id) => id !== leader) as [string, string];
    cluster.network.partition(node, partitioned);
    cluster.kill(node);
    cluster.machine(node).labels = { zone: 'b' };
    await cluster.start(node);
    const zone = (): string | undefined => mapOf(cluster).nodes.find(({ id }) => id === node)!.labels['zone'];
    await cluster.until(() => zone() === 'b', 'the new label');
    await cluster.scheduler.runFor(10_000);
    await cluster.chooseLeader(0, partitioned);
    await cluster.scheduler.runFor(5_000);
    expect(zone()).toBe('b');
  });

  it('rejects a joining node with an oversized label', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.join('n4', ['nowhere']);
    cluster.kill('n4');
    cluster.machine('n4').labels = labels;
    await cluster.start('n4');
    const added = await cluster.settle(cluster.node('n1').admin.addNode({ peer: 'n4:7101' }, 8_000));
    expect(errorOf(added)).toMatchObject({ code: 'conflict', detail: expect.stringContaining('labels.zone') });
  });
});

describe('draining a node', { tags: 'slow' }, () => {
  it('moves its replicas and leaderships without failing writes', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 3 });
    await fill(cluster, 'n2');
    const victim = cluster.leaderOf(0)!;
    const client = ['n1', 'n2', 'n3', 'n4'].find((id) => id !== victim)!;
    const outcomes: string[] = [];
    let writing = true;
    const writer = (async () => {
      for (let i = 0; writing; i++) outcomes.push((await cluster.send(client, writeOf(i))).kind);
    })();
    unwrap(await cluster.settle(cluster.node(client).admin.removeNode({ id: victim }, 5_000)));
    await left(cluster, victim);
    cluster.kill(victim);
    writing = false;
    await cluster.settle(writer);
    expect(outcomes.filter((kind) => kind !== 'stored')).toEqual([]);
    await expectSettled(cluster);
    await expectAll(cluster, client);
    expect(groupsOf(mapOf(cluster)).flatMap(([, group]) => group.members.map(({ node }) => node))).not.toContain(
      victim,
    );
  });

  it('is rejected if too few nodes would remain', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    const rejected = await cluster.settle(cluster.node('n1').admin.removeNode({ id: 'n2' }, 5_000));
    expect(errorOf(rejected)).toMatchObject({
      code: 'plan_impossible',
      detail: expect.stringMatching(/s1, s2 have 3 replicas, and only 2 nodes would be left: add 1 more node first/),
    });
    const unknown = await cluster.settle(cluster.node('n1').admin.removeNode({ id: 'n7' }, 5_000));
    expect(errorOf(unknown).code).toBe('not_found');
  });

  it('works through a node that has no map yet', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    const all = [...cluster.machines.keys()];
    for (const id of all) cluster.kill(id);
    for (const id of all) await cluster.start(id);
    await cluster.until(() => cluster.leaderOf(0) !== null, 'a leader');
    // n4 has no controller replica and has not received a map.
    const { admin, maps } = cluster.node('n4');
    expect(maps.map).toBeNull();
    const drained = unwrap(await cluster.settle(admin.removeNode({ id: 'n3' }, 8_000)));
    expect(drained).toMatchObject({ id: 'n3', state: 'draining' });
    await left(cluster, 'n3');
    await cluster.until(() => maps.epoch === mapOf(cluster).epoch, 'n4 to know that, too');
    expect(errorOf(await cluster.settle(admin.removeNode({ id: 'n3' }, 8_000))).code).toBe('not_found');
  });

  it('waits while a group would lose its majority', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, replicas: 2 });
    const free = ['n1', 'n2', 'n3'].find((id) => !membersOf(cluster, 1).includes(id))!;
    const [dead, asked] = membersOf(cluster, 1) as [string, string];
    // Once the node is known to be down, the drain would be refused.
    unwrap(await cluster.settle(cluster.node(asked).admin.removeNode({ id: free }, 8_000)));
    cluster.kill(dead);
    await cluster.scheduler.runFor(60_000);
    expect(cluster.leaderOf(0)).not.toBeNull();
    expect(membersOf(cluster, 0)).toContain(free);
    await cluster.start(dead);
    await left(cluster, free);
  });

  it('does not transfer leadership to a corrupt replica', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    await fill(cluster, 'n1');
    const leader = cluster.leaderOf(1)!;
    const [damaged, other] = membersOf(cluster, 1).filter((id) => id !== leader) as [string, string];
    cluster.replica(damaged, 1).reportReadError(new Error('this row is not what was written'));
    await cluster.scheduler.runFor(5_000);
    unwrap(await cluster.settle(cluster.node(other).admin.removeNode({ id: leader }, 5_000)));
    await left(cluster, leader);
    for (let i = 0; i < 20; i++) expect((await cluster.put(other, `then-${i}`, 'v')).kind).toBe('stored');
  });

  it('moves its shards even if the controller needs it for a quorum', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, replicas: 2 });
    const leader = cluster.leaderOf(0)!;
    const [damaged, drained] = ['n1', 'n2', 'n3'].filter((id) => id !== leader) as [string, string];
    cluster.replica(damaged, 0).reportReadError(new Error('this row is not what was written'));
    await cluster.scheduler.runFor(5_000);
    unwrap(await cluster.settle(cluster.node(leader).admin.removeNode({ id: drained }, 5_000)));
    const isOn = (group: number): boolean => membersOf(cluster, group).includes(drained);
    const done = (): boolean => cluster.leaderOf(0) !== null && ![1, 2, 3].some(isOn);
    await cluster.until(done, `shards to leave ${drained}`, 120_000);
    expect(isOn(0)).toBe(true);
  });

  it('rebuilds the replicas of a dead node', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    await fill(cluster, 'n1');
    cluster.kill('n3');
    await cluster.join('n4', ['n1', 'n2']);
    await joined(cluster, 'n4');
    unwrap(await cluster.settle(cluster.node('n1').admin.removeNode({ id: 'n3' }, 5_000)));
    await left(cluster, 'n3');
    await expectSettled(cluster);
    for (const group of [0, 1, 2]) expect(membersOf(cluster, group)).toEqual(['n1', 'n2', 'n4']);
    await expectAll(cluster, 'n4');
  });
});

const writeOf = (i: number) => ({
  kind: 'put' as const,
  key: Buffer.from(`while-${i % 50}`),
  value: Buffer.from(String(i)),
  contentType: 'text/plain',
  ttlMs: 0,
  condition: { kind: 'none' as const },
  idempotency: null,
});

describe('leader balancing', { tags: 'slow' }, () => {
  it('returns leadership to a restarted node', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
    const first = (group: number): string => mapOf(cluster).shards.find(({ id }) => id === group)!.members[0]!.node;
    const preferredLead = (): boolean => [1, 2, 3].every((group) => cluster.leaderOf(group) === first(group));
    await cluster.until(preferredLead, 'the preferred leaders');
    expect(new Set([1, 2, 3].map(first)).size).toBe(3);
    const gone = first(2);
    cluster.kill(gone);
    await cluster.until(() => cluster.leaderOf(2) !== null && cluster.leaderOf(2) !== gone, 'another leader of s2');
    await cluster.start(gone);
    await cluster.until(preferredLead, 'the preferred leaders again');
  });

  it('gives leaderships to a new node', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 8 });
    await cluster.join('n4', ['n1']);
    await joined(cluster, 'n4');
    const leads = (id: string): number =>
      Array.from({ length: 8 }, (_, i) => cluster.leaderOf(i + 1)).filter((leader) => leader === id).length;
    await cluster.until(
      () => ['n1', 'n2', 'n3', 'n4'].every((id) => leads(id) >= 1 && leads(id) <= 3),
      'all to lead',
      240_000,
    );
  });
});
