/** A node gives up a replica that its disk cannot hold, but only if the group can do without it. */
import { expect, it } from 'vitest';
import { groupOf, hasReplicaOn, nodesOf, rebuildsOf } from '../../../src/shardctrl/index.ts';
import { errorOf, put, SimCluster } from '../../support/sim-cluster.ts';
import { verify } from '../verify/verify-helpers.ts';
import { causesOf, mapOf, replicaIdOf } from './helpers.ts';

const LARGE = 'v'.repeat(10_000);

/** `isReported` is false for a disk whose free space looks sufficient, as under a quota. */
function setFull(cluster: SimCluster, id: string, isFull: boolean, isReported = isFull): void {
  const { disk } = cluster.machine(id);
  disk.nearlyFull = isReported;
  disk.lowOnSpaceWhile(() => isFull);
}

const shardOf = (cluster: SimCluster) => groupOf(mapOf(cluster), 1)!;

/** Writes once a second until the condition holds or the time is up. Returns whether it held. */
async function writeUntil(cluster: SimCluster, seconds: number, condition: () => boolean): Promise<boolean> {
  for (let i = 0; i < seconds && !condition(); i++) {
    void cluster.send('n1', put('filler', LARGE));
    const endMs = cluster.scheduler.nowMs + 1_000;
    await cluster.until(() => condition() || cluster.scheduler.nowMs >= endMs, 'a second');
  }
  return condition();
}

async function start(nodes: number, replicas: number): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes, shards: 1, replicas });
  expect((await cluster.put('n1', 'kept', 'v')).kind).toBe('stored');
  return cluster;
}

async function expectWhole(cluster: SimCluster, size: number): Promise<void> {
  const isWhole = () => shardOf(cluster).members.length === size && rebuildsOf(mapOf(cluster)).length === 0;
  await cluster.until(isWhole, 'all replicas');
  await cluster.untilHealthy();
  expect(await cluster.value('n1', 'kept')).toBe('v');
  expect((await verify(cluster, 'n1')).result).toBe('clean');
  expect(cluster.errors).toEqual([]);
}

it('gives up the replica, reports that across a restart, and gets a new one when there is space', async () => {
  const cluster = await start(3, 3);
  const before = replicaIdOf(cluster, 'n3', 1);
  setFull(cluster, 'n3', true);
  expect(await writeUntil(cluster, 20, () => cluster.node('n3').host.get(1) === undefined)).toBe(true);
  expect(cluster.replica('n1', 1).conf.voters).toHaveLength(2);
  cluster.kill('n3');
  await cluster.start('n3');
  expect(await writeUntil(cluster, 40, () => hasReplicaOn(shardOf(cluster), 'n3'))).toBe(false);
  expect(causesOf(cluster, 'n3')).toContain('s1: rebuilding: n3 ran out of disk space');
  expect(nodesOf(mapOf(cluster).controller)).toContain('n3');
  setFull(cluster, 'n3', false);
  await expectWhole(cluster, 3);
  expect(replicaIdOf(cluster, 'n3', 1)).toBeGreaterThan(before!);
});

it('moves the replica to a node with space, and does not move it back', async () => {
  const cluster = await start(4, 3);
  const full = nodesOf(shardOf(cluster)).findLast((id) => id !== 'n1')!;
  setFull(cluster, full, true);
  expect(await writeUntil(cluster, 20, () => !hasReplicaOn(shardOf(cluster), full))).toBe(true);
  expect(await writeUntil(cluster, 70, () => hasReplicaOn(shardOf(cluster), full))).toBe(false);
  expect(shardOf(cluster).members).toHaveLength(3);
  setFull(cluster, full, false);
  await expectWhole(cluster, 3);
});

it('gives up two replicas of five', async () => {
  const cluster = await start(5, 5);
  for (const id of ['n4', 'n5']) setFull(cluster, id, true);
  expect(await writeUntil(cluster, 30, () => shardOf(cluster).members.length === 3)).toBe(true);
  for (const id of ['n4', 'n5']) setFull(cluster, id, false);
  await expectWhole(cluster, 5);
});

it.each([
  ['the shard has two replicas', 2, ['n2'], []],
  ['two disks of three are full', 3, ['n2', 'n3'], []],
  ['another member is down', 3, ['n3'], ['n2']],
])('keeps the replica and fails writes at once if %s', async (_, size, full, down) => {
  const cluster = await start(size, size);
  const { members } = shardOf(cluster);
  for (const id of full) setFull(cluster, id, true);
  for (const id of down) cluster.kill(id);
  expect(await writeUntil(cluster, 30, () => rebuildsOf(mapOf(cluster)).length > 0)).toBe(false);
  const startMs = cluster.scheduler.nowMs;
  expect(errorOf(await cluster.put('n1', 'k', 'v'))).toMatchObject({ code: 'unavailable', reason: 'disk_full' });
  expect(cluster.scheduler.nowMs - startMs).toBeLessThan(100);
  for (const id of full) setFull(cluster, id, false);
  for (const id of down) await cluster.start(id);
  await expectWhole(cluster, size);
  expect(shardOf(cluster).members).toEqual(members);
});

it('keeps an intact replica while another member is nearly full', async () => {
  const cluster = await start(3, 3);
  setFull(cluster, 'n3', true);
  await writeUntil(cluster, 2, () => false);
  setFull(cluster, 'n2', false, true);
  expect(await writeUntil(cluster, 30, () => rebuildsOf(mapOf(cluster)).length > 0)).toBe(false);
  setFull(cluster, 'n2', false);
  expect(await writeUntil(cluster, 10, () => rebuildsOf(mapOf(cluster)).length > 0)).toBe(true);
});

it('tries less and less often if the replica only seems to fit', async () => {
  const cluster = await start(3, 3);
  const { disk } = cluster.machine('n3');
  // There is space until the new replica has been created.
  disk.lowOnSpaceWhile(() => cluster.machine('n3').node?.host.get(1) !== undefined);
  const learners = new Set<number>();
  await writeUntil(cluster, 120, () => {
    for (const { replica } of shardOf(cluster).joining) learners.add(replica);
    return false;
  });
  expect(learners.size).toBeGreaterThanOrEqual(2);
  expect(learners.size).toBeLessThanOrEqual(3);
});
