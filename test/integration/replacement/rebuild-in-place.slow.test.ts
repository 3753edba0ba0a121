/** Corrupt and diverged replicas are rebuilt on their own node. */
import { describe, expect, it } from 'vitest';
import { recordKey } from '../../../src/kv/storage/store/format/key-layout.ts';
import { ReplicaCorruptError, UnsupportedFormatError } from '../../../src/raft/index.ts';
import { rebuildsOf } from '../../../src/shardctrl/index.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';
import { followerOf, keyOf, populatedCluster, tamper, verify } from '../verify/verify-helpers.ts';
import { causesOf, expectRestored, mapOf, replicaIdOf } from './helpers.ts';

const corrupt = (cluster: SimCluster, node: string, group: number): void =>
  cluster.replica(node, group).reportReadError(new ReplicaCorruptError('bad checksum'));

describe('a corrupt replica', () => {
  it.each([
    ['controller', 0],
    ['s1', 1],
  ])('that leads %s is rebuilt under a new id', async (name, group) => {
    const cluster = await populatedCluster();
    const victim = cluster.leaderOf(group)!;
    corrupt(cluster, victim, group);
    const cause = `${name}: rebuilding: the replica on ${victim} is corrupt: bad checksum`;
    await cluster.until(() => causesOf(cluster, victim) === cause, 'the rebuild');
    await expectRestored(cluster, victim);
    expect(replicaIdOf(cluster, victim, group)).toBeGreaterThan(3);
  });

  it('is rebuilt if the write-ahead log has lost its id', async () => {
    const cluster = await populatedCluster();
    cluster.kill('n3');
    const { disk } = cluster.machine('n3');
    const files = disk.copy();
    for (const bytes of files.values()) bytes[bytes.indexOf('key-20')]! ^= 1;
    disk.restore(files);
    const { host } = await cluster.start('n3');
    expect(host.corrupt()[0]).toMatchObject({ id: null });
    await expectRestored(cluster, 'n3');
  });

  it('keeps its files until the others form a healthy majority', async () => {
    const cluster = await populatedCluster();
    const files = cluster.machine('n3').engines.names();
    cluster.replica('n2', 1).reportReadError(new Error('a bug'));
    corrupt(cluster, 'n3', 1);
    await cluster.scheduler.runFor(30_000);
    expect(causesOf(cluster, 'n3')).toMatch(/^s1: corrupt: bad checksum; a rebuild needs a healthy majority/);
    expect([cluster.machine('n3').engines.names(), rebuildsOf(mapOf(cluster))]).toEqual([files, []]);
    cluster.kill('n2');
    await cluster.start('n2');
    await expectRestored(cluster, 'n3');
  });

  it('waits for another rebuild in its group', async () => {
    const cluster = await populatedCluster({ nodes: 5, replicas: 5, shards: 1 });
    const victims = ['n4', 'n5'];
    for (const node of victims) corrupt(cluster, node, 1);
    const sizes = new Set<number>();
    const { maps } = cluster.node('n1');
    maps.onChange(() => sizes.add(maps.membersOf(1).length));
    await expectRestored(cluster, ...victims);
    expect(Math.min(...sizes)).toBe(4);
  });
});

it.each([
  new UnsupportedFormatError('command 99'),
  new RangeError('Array buffer allocation failed'),
  Object.assign(new Error('too many open files'), { code: 'EMFILE' }),
])('does not rebuild a replica stopped by %s', async (error) => {
  const cluster = await populatedCluster();
  cluster.replica('n3', 1).reportReadError(error);
  await cluster.scheduler.runFor(20_000);
  expect(mapOf(cluster).shards[0]!.rebuilds).toBeUndefined();
  expect(causesOf(cluster, 'n3')).toBe(`s1: ${error.message}`);
});

describe('a verification with repair', () => {
  const dropRecord = (cluster: SimCluster, node: string) =>
    tamper(cluster, node, 1, [recordKey(Buffer.from(keyOf(cluster, 1))), null]);

  it.each(['leader', 'follower'])('rebuilds a %s that differs from the majority', async (role) => {
    const cluster = await populatedCluster();
    const node = role === 'leader' ? cluster.leaderOf(1)! : followerOf(cluster, 1);
    await dropRecord(cluster, node);
    expect((await verify(cluster)).shards[0]!.repair).toBeUndefined();
    const { shards } = await verify(cluster, 'n1', { repair: true });
    expect(shards.map(({ repair }) => repair)).toMatchObject([{ state: 'started', node }, undefined]);
    expect(causesOf(cluster, node)).toContain(`s1: rebuilding: verification found that ${node} differs`);
    await expectRestored(cluster, node);
  });

  it.each(['equally corrupt', 'down'])('changes nothing if a second replica is %s', async (second) => {
    const cluster = await populatedCluster();
    await dropRecord(cluster, 'n3');
    if (second === 'down') cluster.kill('n2');
    else await dropRecord(cluster, 'n2');
    const { shards } = await verify(cluster, 'n1', { repair: true });
    expect(shards[0]!.repair).toEqual({ state: 'failed', reason: 'no majority of intact replicas agrees' });
    expect(rebuildsOf(mapOf(cluster))).toEqual([]);
  });
});
