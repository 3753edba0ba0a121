/** The replica reconciler, with a fake host and controller. */
import { describe, expect, it } from 'vitest';
import type { MapResponse } from '../../../../src/kv/cluster/map/controller-methods.ts';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import { ReplicaReconciler } from '../../../../src/kv/cluster/membership/replica-reconciler.ts';
import { ALL_SLOTS, type ShardMap } from '../../../../src/shardctrl/index.ts';
import { completeMap } from '../../../shardctrl/support/map-of.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

function mapOf(epoch: number, shards: readonly number[], members = ['n1', 'n2']): ShardMap {
  return completeMap({
    clusterId: 'c',
    epoch,
    shards: shards.map((id) => ({
      id,
      slots: ALL_SLOTS,
      members: members.map((node, i) => ({ node, replica: i + 1 })),
    })),
    nodes: [],
  });
}

function setup({ keepsRetired = false, maxReplicas = 100 } = {}) {
  const scheduler = new SimScheduler();
  const maps = new ShardMapCache();
  const hosted = new Map<number, number>();
  /** Replicas that are being created or removed. */
  const busy = new Set<number>();
  const corrupt = new Set<number>();
  const log: string[] = [];
  const failures: unknown[] = [];
  const controller: { newest: MapResponse | null; failing: boolean } = { newest: null, failing: false };
  /** Creation and removal wait for this promise, as they do on a full disk. */
  const disk = { hasSpace: Promise.resolve() };
  new ReplicaReconciler({
    canCreate: () => hosted.size < maxReplicas,
    keepsRetired: () => keepsRetired,
    self: 'n1',
    incarnation: 'new',
    clock: new SimClock(scheduler),
    maps,
    host: {
      has: (group) => hosted.has(group) || busy.has(group),
      failed: () => undefined,
      corrupt: () =>
        [...corrupt].map((group) => ({ group, id: null, reason: '', unsupported: false, diverged: false })),
      matchesReplica: (group, replica) => (hosted.get(group) ?? replica) === replica,
      join: async (group, replica) => {
        busy.add(group);
        log.push(`join ${group} as ${replica}`);
        await disk.hasSpace;
        busy.delete(group);
        hosted.set(group, replica);
      },
      create: async (group, replica, members, campaign) => {
        if (controller.failing) throw new Error('too many open files');
        busy.add(group);
        log.push(`create ${group} as ${replica} of ${members.length}${campaign ? ', first' : ''}`);
        await disk.hasSpace;
        busy.delete(group);
        hosted.set(group, replica);
      },
      remove: async (group) => {
        if (busy.has(group) || !hosted.delete(group)) return;
        busy.add(group);
        log.push(`remove ${group}`);
        await disk.hasSpace;
        busy.delete(group);
      },
    },
    newestMap: async () => controller.newest,
    failed: (error) => failures.push(error),
  });
  /** Publishes a map at the controller and delivers it to the node. */
  const publish = async (map: ShardMap, retired: readonly number[] = []): Promise<void> => {
    controller.newest = { map, retired, histories: [] };
    maps.offer(map, retired, []);
    await scheduler.runFor(1);
    await new Promise(setImmediate);
  };
  return { scheduler, maps, hosted, corrupt, log, failures, controller, disk, publish };
}

describe('ReplicaReconciler', () => {
  it('creates the replicas that the map assigns', async () => {
    const { publish, log } = setup();
    await publish(mapOf(1, [1]));
    await publish({ ...mapOf(2, [1, 2]), shards: [...mapOf(2, [1]).shards, ...mapOf(2, [2], ['n3', 'n1']).shards] });
    await publish({ ...mapOf(3, [1]), shards: [...mapOf(3, [1]).shards, ...mapOf(3, [3], ['n2', 'n3']).shards] });
    expect(log).toEqual(['create 1 as 1 of 2, first', 'create 2 as 2 of 2']);
  });

  it('starts the replica of a shard that is split off blank, and keeps it when the split is published', async () => {
    const { publish, log } = setup();
    const child = { ...mapOf(1, [2]).shards[0]!, hasInitialMembers: false };
    await publish({ ...mapOf(1, []), shards: [{ ...child, slots: [], splitFrom: 1 }] });
    await publish({ ...mapOf(2, []), shards: [child] });
    expect(log).toEqual(['join 2 as 1']);
  });

  it('never creates the replicas of another incarnation', async () => {
    const { publish, log, maps, scheduler } = setup();
    const node = { id: 'n1', http: '', peer: '', labels: {} };
    await publish({ ...mapOf(1, [1]), nodes: [{ ...node, incarnation: 'old' }] });
    // The response from the controller is older than the cached map.
    maps.offer({ ...mapOf(9, [1], ['n2', 'n3', 'n1']), nodes: [{ ...node, incarnation: 'new' }] }, [], []);
    await scheduler.runFor(1);
    expect(log).toEqual([]);
  });

  it('removes a retired shard, but not one that is merely unlisted', async () => {
    const { publish, log } = setup();
    await publish(mapOf(2, [1, 2]));
    await publish(mapOf(3, [1]));
    expect(log).not.toContain('remove 2');
    await publish(mapOf(4, [1]), [2]);
    expect(log.at(-1)).toBe('remove 2');
    await publish(mapOf(5, [1]), [2, 1]);
    expect(log.at(-1)).toBe('remove 1');
  });

  it('keeps a retired shard for watchers until a new replica needs its place', async () => {
    const { publish, hosted } = setup({ keepsRetired: true, maxReplicas: 2 });
    await publish(mapOf(2, [1, 2]));
    await publish(mapOf(3, [1]), [2]);
    expect([...hosted.keys()]).toEqual([1, 2]);
    await publish(mapOf(4, [1, 3]), [2]);
    expect([...hosted.keys()]).toEqual([1, 3]);
  });

  it('does not keep a corrupt replica of a retired shard, which no watcher can read', async () => {
    const { publish, hosted, corrupt } = setup({ keepsRetired: true });
    await publish(mapOf(2, [1, 2, 3]));
    corrupt.add(1).add(2);
    await publish(mapOf(3, [1]), [2, 3]);
    expect([...hosted.keys()]).toEqual([1, 3]);
  });

  it('does not recreate a retired shard from an old map', async () => {
    const { scheduler, maps, controller, log } = setup();
    controller.newest = { map: mapOf(9, [1]), retired: [2], histories: [] };
    maps.offer(mapOf(3, [1, 2]), [], []);
    await scheduler.runFor(1_000);
    await new Promise(setImmediate);
    expect(log).toEqual(['create 1 as 1 of 2, first']);
    expect(maps.epoch).toBe(9);
  });

  it('removes a shard that the fetched map shows as retired', async () => {
    const { scheduler, maps, controller, log, publish } = setup();
    await publish(mapOf(1, [1]));
    controller.newest = { map: mapOf(3, []), retired: [1], histories: [] };
    maps.offer(mapOf(2, [1], ['n2', 'n3']), [], []);
    await scheduler.runFor(1_000);
    expect(log.at(-1)).toBe('remove 1');
  });

  it('waits for the controller before creating a replica', async () => {
    const { scheduler, maps, controller, log } = setup();
    maps.offer(mapOf(3, [1]), [], []);
    await scheduler.runFor(1_000);
    expect(log).toEqual([]);
    controller.newest = { map: mapOf(3, [1]), retired: [], histories: [] };
    await scheduler.runFor(1_000);
    await new Promise(setImmediate);
    expect(log).toHaveLength(1);
  });

  it('removes replicas while a creation is blocked by a full disk', async () => {
    const { disk, log, publish } = setup();
    const elsewhere = (epoch: number, shards: readonly number[], gone: readonly number[]): ShardMap => ({
      ...mapOf(epoch, shards),
      shards: [...mapOf(epoch, shards).shards, ...mapOf(epoch, gone, ['n2', 'n3']).shards],
    });
    await publish(mapOf(1, [1, 2, 3]));
    disk.hasSpace = new Promise(() => undefined);
    await publish(mapOf(2, [1, 2, 3, 4]));
    expect(log.at(-1)).toBe('create 4 as 1 of 2, first');
    await publish(elsewhere(3, [2, 3, 4], [1]));
    expect(log.at(-1)).toBe('remove 1');
    await publish(elsewhere(4, [3, 4], [1, 2]));
    expect(log.at(-1)).toBe('remove 2');
    await publish(mapOf(5, [4]), [3]);
    expect(log.at(-1)).toBe('remove 3');
  });

  it('retries a failed creation', async () => {
    const { scheduler, controller, log, failures, publish } = setup();
    controller.failing = true;
    await publish(mapOf(1, [1]));
    expect(failures).toHaveLength(1);
    controller.failing = false;
    await scheduler.runFor(1_000);
    await new Promise(setImmediate);
    expect(log).toHaveLength(1);
  });
});

describe('ReplicaReconciler after a membership change', () => {
  const changed = (epoch: number, change: Partial<ShardMap['shards'][number]>): ShardMap => {
    const map = mapOf(epoch, [1]);
    return { ...map, shards: map.shards.map((shard) => ({ ...shard, ...change })) };
  };
  const n1 = (replica: number) => ({ node: 'n1', replica });
  const n2 = (replica: number) => ({ node: 'n2', replica });

  it('joins with the assigned replica id', async () => {
    const { publish, log } = setup();
    await publish(changed(2, { members: [n2(2)], joining: [n1(33)] }));
    expect(log).toEqual(['join 1 as 33']);
  });

  it('joins if an initial member missed the bootstrap and the change', async () => {
    const { publish, log } = setup();
    await publish(changed(5, { members: [n1(1), n2(33)], hasInitialMembers: false }));
    expect(log).toEqual(['join 1 as 1']);
  });

  it('bootstraps while the initial members are unchanged', async () => {
    const { publish, log } = setup();
    await publish(changed(3, { members: [n1(1), n2(2)], joining: [{ node: 'n3', replica: 33 }] }));
    expect(log).toEqual(['create 1 as 1 of 2, first']);
  });

  it('removes the replica of a former member and rejoins with a new id', async () => {
    const { publish, log } = setup();
    await publish(mapOf(1, [1]));
    await publish(changed(2, { members: [n2(2)], hasInitialMembers: false }));
    expect(log.at(-1)).toBe('remove 1');
    await publish(changed(3, { members: [n2(2)], joining: [n1(49)], hasInitialMembers: false }));
    expect(log.at(-1)).toBe('join 1 as 49');
  });

  it('removes an outdated replica before joining', async () => {
    const { publish, log } = setup();
    await publish(mapOf(1, [1]));
    await publish(changed(9, { members: [n2(2)], joining: [n1(49)], hasInitialMembers: false }));
    expect(log.slice(1)).toEqual(['remove 1', 'join 1 as 49']);
  });

  it('replaces a replica that was reassigned during its creation', async () => {
    const { disk, scheduler, log, publish } = setup();
    let freeSpace = (): void => undefined;
    disk.hasSpace = new Promise((resolve) => (freeSpace = resolve));
    await publish(changed(2, { members: [n2(2)], joining: [n1(33)] }));
    await publish(changed(3, { members: [n2(2)], joining: [n1(49)] }));
    await scheduler.runFor(1_000);
    expect(log).toEqual(['join 1 as 33']);
    freeSpace();
    for (let i = 0; i < 5; i++) {
      await new Promise(setImmediate);
      await scheduler.runFor(1_000);
    }
    expect(log).toEqual(['join 1 as 33', 'remove 1', 'join 1 as 49']);
  });

  it('does not remove a replica because of an old map', async () => {
    const { scheduler, maps, controller, log, publish } = setup();
    await publish(mapOf(1, [1]));
    controller.newest = { map: mapOf(7, [1]), retired: [], histories: [] };
    maps.offer(changed(2, { members: [n2(2)] }), [], []);
    await scheduler.runFor(1_000);
    await new Promise(setImmediate);
    expect(log).toHaveLength(1);
  });

  it('joins the controller but never bootstraps it', async () => {
    const { publish, log } = setup();
    const map = mapOf(1, []);
    await publish({ ...map, controller: { ...map.controller, members: [n1(1), n2(2)] } });
    expect(log).toEqual([]);
    await publish({ ...map, epoch: 2, controller: { ...map.controller, members: [n2(2)], joining: [n1(33)] } });
    expect(log).toEqual(['join 0 as 33']);
  });
});
