/** Watches across slot moves, retired shards, snapshots, lagging replicas and outages. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import { CursorCodec } from '../../../src/kv/api/watch/watch-cursor.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { reshard } from '../scenarios/helpers.ts';
import { moveKey, ownerOf, rejection, TestWatch } from './test-watch.ts';

let cluster: SimCluster;
afterEach(() => {
  expect(cluster.errors).toEqual([]);
});

const values = (key: string, count: number): string[] => Array.from({ length: count }, (_, i) => `${key}=${i}`);
const only = (key: string, changes: string[]): string[] => changes.filter((change) => change.startsWith(`${key}=`));

describe.each([
  ['key=a', 'a'],
  ['prefix=a', 'a'],
  ['prefix=%7Ba%7D', '{a}1'],
])('a watch with %s', (query, key) => {
  it('follows a key there and back, and through a shard that is created and retired', async () => {
    cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const bookmark = await TestWatch.bookmark(cluster, query);
    const live = await TestWatch.open(cluster, 'n4', query);
    const steps = [
      () => moveKey(cluster, key, 1),
      () => moveKey(cluster, key, 2),
      () => reshard(cluster, 3),
      () => (ownerOf(cluster, key) === 3 ? null : moveKey(cluster, key, 3)),
      () => reshard(cluster, 1),
      () => null,
    ];
    for (const [i, step] of steps.entries()) {
      await cluster.put('n1', key, `${i}`);
      await step();
    }
    expect(cluster.controller().retired()).toContain(3);
    expect(await live.read(6)).toEqual(values(key, 6));
    for (const node of cluster.machines.keys()) {
      expect(await (await TestWatch.open(cluster, node, bookmark)).read(6)).toEqual(values(key, 6));
    }

    cluster.watch.retentionMs = 1_000;
    await cluster.until(
      () => cluster.nodes.every(({ host }) => !host.has(2) && !host.has(3)),
      'retired shards to be deleted',
    );
    expect(await rejection(cluster, 'n2', bookmark)).toMatchObject({ status: 410 });
    await cluster.put('n1', key, '6');
    expect(await (await TestWatch.open(cluster, 'n2', `${query}&cursor=${live.cursor}`)).read(1)).toEqual([`${key}=6`]);
  });

  it('reads writes and a move that reached the local replicas in snapshots', async () => {
    cluster = await SimCluster.healthy({
      nodes: 3,
      shards: 2,
      raft: { snapshotLogBytes: 1_000, catchUpLogBytes: 1_000 },
    });
    const bookmark = await TestWatch.bookmark(cluster, query);
    for (let i = 0; i < 8; i++) await cluster.put('n1', `big${i}`, 'v'.repeat(70_000));
    const pinned = await TestWatch.connect(cluster, 'n3', 'prefix=big&initial=true');
    const machines = () => [1, 2].map((shard) => cluster.replica('n3', shard).machine);
    const before = machines();
    cluster.isolate('n3');
    await cluster.scheduler.runFor(6_000);
    for (let i = 0; i < 200; i++) {
      if (i === 100) await moveKey(cluster, key, 1);
      await cluster.put('n1', key, `${i}`);
    }
    cluster.heal();
    await cluster.until(() => machines().every((machine) => !before.includes(machine)), 'snapshots on n3');
    await cluster.scheduler.runFor(500);
    expect(await (await TestWatch.open(cluster, 'n3', bookmark)).read(200)).toEqual(values(key, 200));
    await pinned.next('synced');
    expect(pinned.events.slice(-10)[0]!.event).toBe('reset');
  });

  it('never goes back when it resumes at a lagging replica', async () => {
    cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const first = await TestWatch.open(cluster, 'n1', query);
    cluster.isolate('n3');
    await cluster.put('n1', key, '0');
    await first.read(1);
    cluster.scheduler.after(500, () => cluster.heal());
    const resumed = await TestWatch.open(cluster, 'n3', `${query}&cursor=${first.cursor}`);
    expect(resumed.cursor).toBe(first.cursor);
    await cluster.put('n1', key, '1');
    expect(await resumed.read(1)).toEqual([`${key}=1`]);
  });
});

it('resumes the watch of a hash tag from the cursor of a prefix, as clusters below feature level 4 gave out', async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const query = 'prefix=%7Ba%7D';
  const shardsIn = (bookmark: string): number => bookmark.split('.').length - 2;
  const codecOf = (prefix: string) =>
    new CursorCodec(cluster.controller().map()!.clusterId, { kind: 'prefix', bytes: Buffer.from(prefix) });
  const ofAllKeys = new URLSearchParams(await TestWatch.bookmark(cluster, 'prefix=')).get('cursor')!;
  const before = `${query}&cursor=${codecOf('{a}').encode(codecOf('').decode(ofAllKeys)!)}`;
  const after = await TestWatch.bookmark(cluster, query);
  expect([before, after].map(shardsIn)).toEqual([2, 1]);
  await cluster.put('n1', '{a}1', '0');
  await moveKey(cluster, '{a}1', 3 - ownerOf(cluster, '{a}1'));
  await cluster.put('n1', '{a}1', '1');
  for (const bookmark of [before, after])
    expect(await (await TestWatch.open(cluster, 'n2', bookmark)).read(2)).toEqual(values('{a}1', 2));
});

it('keeps the order of two keys that swap shards', async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const bookmark = await TestWatch.bookmark(cluster, 'prefix=');
  for (let i = 0; i < 3; i++) {
    for (const key of ['a', 'b']) await cluster.put('n1', key, `${i}`);
    for (const key of ['a', 'b']) await moveKey(cluster, key, 3 - ownerOf(cluster, key));
  }
  const changes = await (await TestWatch.open(cluster, 'n2', bookmark)).read(6);
  for (const key of ['a', 'b']) expect(only(key, changes)).toEqual(values(key, 3));
});

it('keeps the history of a retired shard on a node that gets the map through the upgrade status', async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const { maps, admin } = cluster.node('n3');
  const dropMaps = vi.spyOn(maps, 'offer').mockReturnValue();
  await reshard(cluster, 1);
  await cluster.scheduler.runFor(1_000);
  dropMaps.mockRestore();
  await cluster.settle(admin.upgrade({}, 5_000));
  expect(maps.retiredHistory(2)).toBeDefined();
});

it('reads a retired shard that has lost its quorum, and stays ready', async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const bookmark = await TestWatch.bookmark(cluster, 'prefix=');
  await cluster.put('n1', 'a', '0');
  await reshard(cluster, 1);
  for (const node of ['n1', 'n2']) await cluster.settle(cluster.node(node).host.remove(2));
  await cluster.until(() => cluster.replica('n3', 2).leaderNode === null, 'the leader to be lost');
  expect(cluster.node('n3').admin.readiness().ready).toBe(true);
  expect(await (await TestWatch.open(cluster, 'n1', bookmark)).read(1)).toEqual(['a=0']);
});

it('survives the death of each remote replica in turn', async () => {
  cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
  const members = cluster.nodes[0]!.maps.membersOf(1);
  const other = [...cluster.machines.keys()].find((node) => !members.includes(node))!;
  const watch = await TestWatch.open(cluster, other, 'key=a');
  for (const [i, member] of members.entries()) {
    cluster.kill(member);
    await cluster.put(other, 'a', `${i}`, { idempotencyKey: member });
    expect(await watch.read(i + 1)).toEqual(values('a', i + 1));
    await cluster.start(member);
    await cluster.untilHealthy();
  }
});

it('ends the watches of a node that is cut off or shuts down with a retryable error', async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const [cutOff, closed] = [await TestWatch.open(cluster, 'n3', 'key=a'), await TestWatch.open(cluster, 'n2', 'key=a')];
  cluster.isolate('n3');
  expect(await cutOff.next('error')).toMatchObject({ code: 'unavailable', retryable: true, shard: 's1' });
  expect(await rejection(cluster, 'n3', 'key=a&timeout=1s')).toMatchObject({ status: 503 });
  await cluster.settle(cluster.node('n2').close());
  expect(await closed.next('error')).toMatchObject({ code: 'unavailable', retryable: true });
});
