/** A node that has lost its disk returns under its id. */
import { describe, expect, it } from 'vitest';
import { draftReshard, hasAnyReplica, incarnationOf, isReplacing } from '../../../src/shardctrl/index.ts';
import { errorOf, get, type SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { populatedCluster } from '../verify/verify-helpers.ts';
import { causesOf, expectRestored, mapOf, replicaIdOf } from './helpers.ts';

const replace = (cluster: SimCluster, id: string, at = 'n1') =>
  cluster.settle(cluster.node(at).admin.replaceNode({ id }, 8_000));

const viewOf = async (cluster: SimCluster) => unwrap(await cluster.settle(cluster.node('n1').admin.cluster({}, 5_000)));

const enableAutoReplace = async (cluster: SimCluster) =>
  unwrap(await cluster.settle(cluster.node('n1').admin.changeSettings({ auto_replace: true }, 5_000)));

async function restartWiped(cluster: SimCluster, ...ids: string[]): Promise<void> {
  for (const id of ids) cluster.kill(id);
  for (const id of ids) cluster.wipe(id, 'everything');
  for (const id of ids) await cluster.start(id);
}

/** Returns a function that restarts the node on the disk that it has now. */
function keepDisk(cluster: SimCluster, id: string) {
  const { disk, engines, incarnation, clusterId, knownPeers, fences } = cluster.machine(id);
  return () => {
    cluster.kill(id);
    Object.assign(cluster.machine(id), { disk, engines, incarnation, clusterId, knownPeers, fences });
    return cluster.start(id);
  };
}

/** Sends handshakes under the id n3 once a second. @param claims the incarnation that each node sees */
async function claimFor(cluster: SimCluster, seconds: number, claims: Record<string, string>): Promise<void> {
  const { clusterId } = cluster.machine('n1');
  for (let i = 0; i < seconds; i++) {
    for (const [id, incarnation] of Object.entries(claims))
      cluster.node(id).admit({ node: 'n3', incarnation, clusterId });
    await cluster.scheduler.runFor(1_000);
  }
}

describe('replacing a node', () => {
  it('waits for the operator, then admits the node without replicas and adds them as learners', async () => {
    const cluster = await populatedCluster();
    await restartWiped(cluster, 'n3');
    await cluster.scheduler.runFor(30_000);
    expect(causesOf(cluster, 'n3')).toContain("run 'quorate nodes replace n3'");
    expect(cluster.node('n3').host.groups()).toEqual([]);
    cluster.kill('n3', 'power-cut');
    expect((await cluster.start('n3')).host.groups()).toEqual([]);

    expect(unwrap(await replace(cluster, 'n3')).state).toBe('replacing');
    expect(unwrap(await replace(cluster, 'n3')).state).toBe('replacing');
    await cluster.until(() => incarnationOf(mapOf(cluster), 'n3') !== 'i-n3', 'the readmission');
    for (const group of [0, 1, 2]) expect(cluster.replica(cluster.leaderOf(group)!, group).members).toHaveLength(2);
    await cluster.until(() => cluster.node('n3').host.get(1) !== undefined, 'a new replica');
    expect(cluster.replica('n3', 1).role).toBe('learner');
    expect(causesOf(cluster, 'n3')).toContain('s1: rebuilding: n3 lost its data');
    await expectRestored(cluster, 'n3');
    for (const group of [0, 1, 2]) expect(replicaIdOf(cluster, 'n3', group)).toBeGreaterThan(3);
  });

  it('begins to copy within a second of the request', async () => {
    const cluster = await populatedCluster();
    await restartWiped(cluster, 'n3');
    await cluster.scheduler.runFor(30_000);
    unwrap(await replace(cluster, 'n3'));
    const startMs = cluster.scheduler.nowMs;
    await cluster.until(() => cluster.node('n3').host.get(1) !== undefined, 'a new replica');
    expect(cluster.scheduler.nowMs - startMs).toBeLessThan(1_000);
  });

  it.each([0, 300, 600])('admits a node as soon as it starts, %i ms after a regular round', async (offsetMs) => {
    const cluster = await populatedCluster();
    cluster.kill('n3');
    cluster.wipe('n3', 'everything');
    await cluster.scheduler.runFor(10_000);
    unwrap(await replace(cluster, 'n3'));
    await cluster.scheduler.runFor(10_000 + offsetMs);
    await cluster.start('n3');
    const startMs = cluster.scheduler.nowMs;
    await cluster.until(() => incarnationOf(mapOf(cluster), 'n3') !== 'i-n3', 'the readmission');
    expect(cluster.scheduler.nowMs - startMs).toBeLessThan(200);
  });

  it('admits a node that starts later, at a new address', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    cluster.kill('n3');
    unwrap(await replace(cluster, 'n3'));
    await cluster.scheduler.runFor(20_000);
    cluster.machine('n3').address = 'n3:7999';
    await restartWiped(cluster, 'n3');
    await expectRestored(cluster, 'n3');
    expect(mapOf(cluster).nodes[2]!.peer).toBe('n3:7999');
  });

  it('reports a node as replacing until it returns', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    cluster.kill('n3');
    unwrap(await replace(cluster, 'n3'));
    await cluster.scheduler.runFor(20_000);
    const { nodes, health } = await viewOf(cluster);
    expect(nodes[2]!.state).toBe('replacing');
    expect(health).toContain('n3 is being replaced');
  });

  it('reports a node that runs without its data differently from a stopped one', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    await restartWiped(cluster, 'n3');
    await cluster.scheduler.runFor(15_000);
    expect((await viewOf(cluster)).health).toContain("n3 is running without its data: run 'quorate nodes replace n3'");
    cluster.kill('n3');
    await cluster.scheduler.runFor(15_000);
    expect((await viewOf(cluster)).health).toContain('n3 is down');
  });

  it('rejects a running or unknown node', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    for (const id of ['n1', 'n3']) expect(errorOf(await replace(cluster, id)).code).toBe('conflict');
    expect(errorOf(await replace(cluster, 'n9')).code).toBe('not_found');
  });

  it('is refused, also automatically, if one shard has no surviving majority', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster({ nodes: 5 });
    await enableAutoReplace(cluster);
    const [survivor, down, wiped] = cluster.node('n1').maps.membersOf(1) as [string, string, string];
    cluster.kill(down);
    await restartWiped(cluster, wiped);
    await cluster.scheduler.runFor(30_000);
    const detail = `cannot replace ${wiped}: s1 has no majority without ${wiped}: 1 of 3 members are healthy`;
    expect(errorOf(await replace(cluster, wiped, survivor))).toMatchObject({ code: 'plan_impossible', detail });
    expect(cluster.warnings.filter((line) => line.endsWith(detail))).toHaveLength(1);
    expect(isReplacing(mapOf(cluster), wiped)).toBe(false);
    await cluster.start(down);
    await expectRestored(cluster, wiped);
  });

  it.each([
    [null, ['n1', 'n2', 'n3']],
    [2, ['n1', 'n2']],
  ])('gives new shards a majority without the node, with replicas: %s', { tags: 'slow' }, async (replicas, nodes) => {
    const cluster = await populatedCluster();
    cluster.kill('n3');
    unwrap(await replace(cluster, 'n3'));
    await cluster.until(() => !hasAnyReplica(mapOf(cluster), 'n3'), 'the removal of its replicas');
    // A proposer that has just started does not know yet which nodes are down.
    const drafted = draftReshard(mapOf(cluster), 3, { shards: 3, replicas, downNodes: [] });
    expect(drafted.ok && drafted.draft.newShards[0]!.members.map(({ node }) => node).sort()).toEqual(nodes);
  });

  it('survives restarts of the controller leader during a reshard', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    await restartWiped(cluster, 'n3');
    unwrap(await replace(cluster, 'n3'));
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 4, dry_run: false }, 5_000)));
    const steps = [
      () => mapOf(cluster).controller.rebuilds?.length === 1,
      () => !isReplacing(mapOf(cluster), 'n3'),
      () => mapOf(cluster).shards.some(({ joining }) => joining.length > 0),
    ];
    for (const reached of steps) {
      await cluster.until(() => reached() && cluster.leaderOf(0) !== null, 'the next step');
      const leader = cluster.leaderOf(0)!;
      cluster.kill(leader, 'power-cut');
      await cluster.start(leader);
    }
    await cluster.untilPlanEnds();
    expect(cluster.controller().latestPlan()!.status).toBe('done');
    // A shard that was split off while its source lacked n3 grows after the plan.
    const hasAllMembers = () => mapOf(cluster).shards.every(({ members }) => members.length === 3);
    await cluster.until(hasAllMembers, 'the new shards to grow', 10_000);
    await expectRestored(cluster, 'n3');
  });
});

describe('the old disk', { tags: 'slow' }, () => {
  it('cancels the replacement if it returns before a new incarnation', async () => {
    const cluster = await populatedCluster();
    cluster.kill('n3');
    unwrap(await replace(cluster, 'n3'));
    await cluster.until(() => !hasAnyReplica(mapOf(cluster), 'n3'), 'the removal of its replicas');
    await cluster.start('n3');
    await expectRestored(cluster, 'n3');
  });

  it('serves nothing and is never readmitted if it returns afterwards', async () => {
    const cluster = await populatedCluster();
    await enableAutoReplace(cluster);
    const restartOnOldDisk = keepDisk(cluster, 'n3');
    await restartWiped(cluster, 'n3');
    await expectRestored(cluster, 'n3');
    await restartOnOldDisk();
    await cluster.scheduler.runFor(30_000);
    expect(errorOf(await cluster.execute('n3', get('key-1'))).detail).toContain('n3 was replaced');
    expect([incarnationOf(mapOf(cluster), 'n3'), mapOf(cluster).replacing]).toEqual(['i-n3-again', []]);
  });
});

describe('a second process with the id of a running member', () => {
  const duplicatesOf = async (cluster: SimCluster) =>
    (await viewOf(cluster)).findings.flatMap(({ code, message }) => (code === 'duplicate_node' ? message : []));

  async function clusterWithDuplicate(seenBy = 'n2') {
    const cluster = await populatedCluster();
    await enableAutoReplace(cluster);
    await claimFor(cluster, 3, { [seenBy]: 'twin' });
    return cluster;
  }

  it.each(['n2', 'n3'])('is reported while it runs, if it contacts %s', { tags: 'slow' }, async (seenBy) => {
    const cluster = await clusterWithDuplicate(seenBy);
    expect(await duplicatesOf(cluster)).toEqual([expect.stringContaining('a second process has the id n3')]);
    await cluster.scheduler.runFor(8_000);
    expect(await duplicatesOf(cluster)).toEqual([]);
  });

  it('is reported by the member itself, from which it never learns the cluster id', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    cluster.node('n3').admit({ node: 'n3', incarnation: 'twin', clusterId: null });
    await cluster.scheduler.runFor(2_000);
    expect(await duplicatesOf(cluster)).toHaveLength(1);
  });

  it('does not take over while the member reboots', async () => {
    const cluster = await clusterWithDuplicate();
    cluster.kill('n3');
    await claimFor(cluster, 20, { n2: 'twin' });
    expect(mapOf(cluster).replacing).toBeUndefined();
    expect(await duplicatesOf(cluster)).toEqual([expect.stringContaining("only 'quorate nodes replace n3'")]);
    await cluster.start('n3');
    await expectRestored(cluster, 'n3');
  });

  it('is remembered by all nodes through a power cut', { tags: 'slow' }, async () => {
    const cluster = await clusterWithDuplicate('n3');
    for (const id of ['n1', 'n2', 'n3']) cluster.kill(id, 'power-cut');
    for (const id of ['n1', 'n2']) await cluster.start(id);
    await claimFor(cluster, 30, { n1: 'twin', n2: 'twin' });
    expect(mapOf(cluster).replacing).toBeUndefined();
  });

  it('is not preferred to the member that has lost its disk', { tags: 'slow' }, async () => {
    const cluster = await clusterWithDuplicate('n1');
    await restartWiped(cluster, 'n3');
    await claimFor(cluster, 30, { n1: 'twin', n2: 'twin' });
    await expectRestored(cluster, 'n3');
  });

  it('does not finish an automatic replacement that another node began', { tags: 'slow' }, async () => {
    const cluster = await clusterWithDuplicate();
    await restartWiped(cluster, 'n3');
    await cluster.until(() => isReplacing(mapOf(cluster), 'n3'), 'the replacement to begin');
    cluster.isolate('n3');
    const leader = cluster.leaderOf(0)!;
    cluster.kill(leader);
    await cluster.scheduler.runFor(10_000);
    await cluster.start(leader);
    await claimFor(cluster, 30, { n1: 'twin', n2: 'twin' });
    expect(incarnationOf(mapOf(cluster), 'n3')).toBe('i-n3');
  });

  it('becomes the replacement if an operator requests one', { tags: 'slow' }, async () => {
    const cluster = await clusterWithDuplicate();
    cluster.kill('n3');
    await claimFor(cluster, 15, { n2: 'twin' });
    unwrap(await replace(cluster, 'n3'));
    await claimFor(cluster, 15, { n2: 'twin' });
    expect(incarnationOf(mapOf(cluster), 'n3')).toBe('twin');
    expect(await duplicatesOf(cluster)).toEqual([]);
  });
});

describe('automatic replacement', { tags: 'slow' }, () => {
  it('readmits a node that uses join', async () => {
    const cluster = await populatedCluster({ shards: 4 });
    await enableAutoReplace(cluster);
    await cluster.join('n4', ['n2']);
    await cluster.scheduler.runFor(20_000);
    const hosted = [...cluster.node('n4').host.groups()].sort();
    expect(hosted).not.toEqual([]);
    await restartWiped(cluster, 'n4');
    await expectRestored(cluster, 'n4');
    expect([...cluster.node('n4').host.groups()].sort()).toEqual(hosted);
  });

  it('never displaces a live node, or a down one whose id nobody claims', async () => {
    const cluster = await populatedCluster();
    await enableAutoReplace(cluster);
    // Only n2 reaches it.
    cluster.isolate('n3', ['n1']);
    await claimFor(cluster, 30, { n2: 'early' });
    cluster.kill('n3');
    await cluster.scheduler.runFor(30_000);
    expect(mapOf(cluster).replacing).toBeUndefined();
    await claimFor(cluster, 10, { n2: 'other' });
    expect(incarnationOf(mapOf(cluster), 'n3')).toBe('other');
  });

  it('starts over if the node is wiped again while it catches up', async () => {
    const cluster = await populatedCluster();
    await enableAutoReplace(cluster);
    await restartWiped(cluster, 'n3');
    await cluster.until(() => cluster.node('n3').host.get(1) !== undefined, 'a new replica');
    await restartWiped(cluster, 'n3');
    await expectRestored(cluster, 'n3');
  });

  it('lets two wiped nodes neither elect a controller leader nor harm the third', async () => {
    const cluster = await populatedCluster();
    await enableAutoReplace(cluster);
    const restartOnOldDisk = keepDisk(cluster, 'n2');
    cluster.isolate('n1');
    await restartWiped(cluster, 'n2', 'n3');
    await cluster.scheduler.runFor(10_000);
    for (const id of ['n2', 'n3']) expect(cluster.replica(id, 0).term).toBe(0);
    cluster.heal();
    await cluster.scheduler.runFor(30_000);
    for (const id of ['n2', 'n3'])
      expect([cluster.node(id).maps.map, cluster.node(id).host.groups()]).toEqual([null, []]);
    expect(errorOf(await replace(cluster, 'n3')).code).toBe('no_leader');
    await restartOnOldDisk();
    await expectRestored(cluster, 'n3', 'n2');
  });

  it('replaces two of five nodes at once', async () => {
    const cluster = await populatedCluster({ nodes: 5, replicas: 5 });
    await enableAutoReplace(cluster);
    await restartWiped(cluster, 'n1', 'n2');
    await expectRestored(cluster, 'n1', 'n2');
  });

  it('is learned by a member that was down meanwhile', async () => {
    const cluster = await populatedCluster({ nodes: 5, replicas: 5 });
    await enableAutoReplace(cluster);
    cluster.kill('n5');
    await restartWiped(cluster, 'n1');
    await cluster.until(() => causesOf(cluster, 'n1') === '', 'the replacement');
    await cluster.start('n5');
    await expectRestored(cluster, 'n1', 'n5');
    expect(mapOf(cluster).replaced).toEqual(['i-n1']);
  });
});
