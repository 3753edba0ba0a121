/** The id of a drained node joins again as a new incarnation. */
import { describe, expect, it } from 'vitest';
import { hasAnyReplica, incarnationOf } from '../../../src/shardctrl/index.ts';
import { expectAll, expectSettled, fill, joined, mapOf } from '../../support/membership.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { drain, expectNothingServed, untilDecommissioned } from './decommission-helpers.ts';

const viewOf = async (cluster: SimCluster) => unwrap(await cluster.settle(cluster.node('n2').admin.cluster({}, 8_000)));

/** Three initial members, and n4, which has joined. */
async function fourNodes(options: { level?: number } = {}): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  await fill(cluster, 'n2');
  await cluster.join('n4', ['n2', 'n3'], options.level);
  await cluster.until(() => hasAnyReplica(mapOf(cluster), 'n4'), 'a replica on n4');
  await expectSettled(cluster);
  return cluster;
}

async function expectReturn(cluster: SimCluster, id: string): Promise<void> {
  await cluster.until(() => cluster.leaderOf(0) !== null && hasAnyReplica(mapOf(cluster), id), `a replica on ${id}`);
  await expectSettled(cluster);
  expect(incarnationOf(mapOf(cluster), id)).toBe(cluster.machine(id).incarnation);
  expect(mapOf(cluster).replaced).toContain(`i-${id}`);
  await expectAll(cluster, id);
}

async function restart(cluster: SimCluster, id: string, disk = 'old'): Promise<void> {
  cluster.kill(id);
  if (disk === 'empty') cluster.wipe(id, 'everything');
  await cluster.start(id);
}

describe.each([
  ['an initial member', 'n1'],
  ['a node that joined', 'n4'],
])('%s', (_, id) => {
  it.each([
    ['running', 'old', 0],
    ['running', 'empty', 0],
    ['down', 'old', 0],
    ['down', 'old', 5_000],
    ['down', 'empty', 5_000],
  ])('that was %s during its drain returns twice, on an %s disk after %d ms', async (state, disk, afterMs) => {
    const cluster = await fourNodes();
    for (let round = 0; round < 2; round++) {
      if (state === 'down') cluster.kill(id);
      await cluster.scheduler.runFor(3_000);
      await drain(cluster, 'n2', id);
      if (state === 'running') await untilDecommissioned(cluster, id);
      await cluster.scheduler.runFor(afterMs);
      await restart(cluster, id, disk);
      await expectReturn(cluster, id);
    }
    expect(mapOf(cluster)).toMatchObject({ gone: [], reusable: [] });
    // Right after the drain, a peer may not have the newest map yet.
    if (afterMs > 0) expect(cluster.errors).toEqual([]);
  });
});

it('lets two nodes return that were both down during their drains, and meet each other first', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 2, replicas: 3 });
  await fill(cluster, 'n2');
  for (const id of ['n4', 'n5']) {
    cluster.kill(id);
    await drain(cluster, 'n2', id);
    cluster.isolate(id, ['n1', 'n2', 'n3']);
  }
  for (const id of ['n4', 'n5']) await cluster.start(id);
  await cluster.scheduler.runFor(5_000);
  cluster.heal();
  for (const id of ['n4', 'n5']) await expectReturn(cluster, id);
});

it.each(['the drain', 'the return'])('is not disturbed by a peer that has missed %s', async (missed) => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 2, replicas: 3 });
  await fill(cluster, 'n2');
  unwrap(await cluster.settle(cluster.node('n2').admin.changeSettings({ auto_replace: true }, 8_000)));
  const cutOff = () => cluster.isolate('n3', ['n1', 'n2', 'n4', 'n5']);
  if (missed === 'the drain') cutOff();
  await cluster.scheduler.runFor(4_000);
  await drain(cluster, 'n2', 'n5');
  await cluster.scheduler.runFor(3_000);
  cutOff();
  await cluster.scheduler.runFor(4_000);
  await restart(cluster, 'n5');
  await joined(cluster, 'n5');
  const { incarnation } = cluster.machine('n5');
  cluster.heal();
  cluster.isolate('n3', ['n1', 'n2', 'n4']);
  await restart(cluster, 'n5');
  await cluster.scheduler.runFor(15_000);
  cluster.heal();
  await expectReturn(cluster, 'n5');
  expect(cluster.machine('n5').incarnation).toBe(incarnation);
});

it('rejects the old disk once the id has returned on another', async () => {
  const cluster = await fourNodes();
  cluster.kill('n4');
  const old = { ...cluster.machine('n4') };
  await drain(cluster, 'n2', 'n4');
  await restart(cluster, 'n4', 'empty');
  await expectReturn(cluster, 'n4');
  cluster.kill('n4');
  Object.assign(cluster.machine('n4'), old);
  await cluster.start('n4');
  await cluster.scheduler.runFor(5_000);
  expect(errorOf(await cluster.put('n4', 'k', 'v')).detail).toContain('was replaced in this cluster');
  expect(incarnationOf(mapOf(cluster), 'n4')).toBe('i-n4-again');
});

it('reports a process that runs on the disk of an incarnation before the drained one', async () => {
  const cluster = await fourNodes();
  cluster.kill('n4');
  const old = { ...cluster.machine('n4') };
  await drain(cluster, 'n2', 'n4');
  await restart(cluster, 'n4', 'empty');
  await expectReturn(cluster, 'n4');
  cluster.kill('n4');
  await drain(cluster, 'n2', 'n4');
  Object.assign(cluster.machine('n4'), old);
  await cluster.start('n4');
  await cluster.scheduler.runFor(30_000);
  expect((await viewOf(cluster)).health).toMatch(/^n4 was removed but is still running: .* on an empty data_dir/);
  cluster.kill('n4');
  cluster.wipe('n4', 'everything');
  cluster.machine('n4').incarnation = 'i-n4-third';
  await cluster.start('n4');
  await expectReturn(cluster, 'n4');
});

it.each(['connected', 'partitioned'])('keeps out and reports a process that ran %s during its drain', async (how) => {
  const cluster = await fourNodes();
  if (how === 'partitioned') cluster.isolate('n4');
  await drain(cluster, 'n2', 'n4');
  cluster.heal();
  await cluster.scheduler.runFor(30_000);
  await expectNothingServed(cluster, 'n4');
  expect(await viewOf(cluster)).toMatchObject({
    health: expect.stringMatching(/^n4 was removed but is still running: stop it, or restart it/),
    removed_running: ['n4'],
  });
  cluster.kill('n4');
  await cluster.scheduler.runFor(6_000);
  expect((await viewOf(cluster)).health).toBe('all 2 shards serve on 3 healthy nodes');
});

it.each(['with the drain', 'after the drain', 'at level 1'])('keeps out an id that was barred %s', async (when) => {
  const cluster = await fourNodes(when === 'at level 1' ? { level: 1 } : {});
  await drain(cluster, 'n2', 'n4', when === 'with the drain');
  await untilDecommissioned(cluster, 'n4');
  if (when === 'after the drain') {
    await cluster.settle(cluster.node('n2').admin.removeNode({ id: 'n4', permanent: true }, 8_000));
  } else if (when === 'at level 1') {
    expect(mapOf(cluster)).not.toHaveProperty('reusable');
    for (const machine of cluster.machines.values()) machine.supportedLevel = 2;
    for (const id of ['n1', 'n2', 'n3']) await restart(cluster, id);
    await cluster.scheduler.runFor(5_000);
    expect(unwrap(await cluster.settle(cluster.node('n2').admin.finalizeUpgrade({}, 8_000))).level).toBe(2);
  }
  for (const disk of ['old', 'empty']) {
    await restart(cluster, 'n4', disk);
    await cluster.scheduler.runFor(10_000);
    expect(mapOf(cluster).gone).toEqual(['n4']);
    expect(cluster.node('n4').admin.readiness().ready).toBe(false);
    expect((await viewOf(cluster)).health).toContain('n4 was removed but is still running: stop it;');
  }
});

it('recovers a survivor that returned after the newest surviving map', async () => {
  const cluster = await fourNodes();
  await drain(cluster, 'n2', 'n4');
  await cluster.scheduler.runFor(5_000);
  cluster.kill('n3');
  await cluster.scheduler.runFor(4_000);
  await restart(cluster, 'n4');
  await cluster.until(() => cluster.node('n4').maps.map !== null, 'n4 to join');
  for (const id of ['n1', 'n2']) cluster.kill(id);
  await restart(cluster, 'n4');
  await cluster.start('n3');
  await cluster.scheduler.runFor(15_000);
  const [{ admin }, lost] = [cluster.node('n3'), ['n1', 'n2']];
  const { confirm } = unwrap(await cluster.settle(admin.recover({ lost }, 30_000)));
  unwrap(await cluster.settle(admin.recover({ lost, confirm: confirm! }, 30_000)));
  await cluster.until(() => incarnationOf(cluster.node('n4').maps.map, 'n4') === 'i-n4-r', 'n4 to be a member');
  await expectAll(cluster, 'n4');
});
