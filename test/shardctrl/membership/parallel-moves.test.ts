/** Automatic membership changes run in parallel, within their limits and without extra moves. */

import { describe, expect, it } from 'vitest';
import { addedMembers, type DriverSettings, type MemberChange } from '../../../src/shardctrl/index.ts';
import { replicaCounts } from '../../../src/shardctrl/planner/placement.ts';
import { hasLeft, isInAnyGroup, lose } from '../support/member-helpers.ts';
import { MemberWorld } from '../support/member-world.ts';
import { nodeOf } from '../support/memory-controller.ts';

const SEQUENTIAL = { movesMax: 1 };
const COPY_MS = 2_000;

/** A cluster whose shard changes are recorded. */
class Cluster {
  readonly world: MemberWorld;
  readonly moves = new Map<number, MemberChange>();
  /** The most changes in flight at any time: in total, and to one node. */
  readonly peak = { total: 0, toNode: 0 };
  #lastChangeMs = 0;

  private constructor(world: MemberWorld) {
    this.world = world;
    world.controller.machine.onChange(() => this.#record());
  }

  static async start(nodes: number, shards: number, settings: Partial<DriverSettings> = {}, copyMs = COPY_MS) {
    const world = await MemberWorld.make(nodes, shards, 0, settings);
    // Nodes differ in speed, so that moves end in another order than they began.
    world.progress = (node, ageMs) =>
      ageMs < copyMs * (1 + (Number(node.slice(1)) % 3) / 4)
        ? { match: 0, behind: 100, frames: Math.floor(ageMs) }
        : { match: 100, behind: 0, frames: 0 };
    world.elect();
    await world.scheduler.runFor(5_000);
    return new Cluster(world);
  }

  #record(): void {
    const changes = this.world.controller.machine.changes().filter(({ group }) => group !== 0);
    const receivers = changes.flatMap(addedMembers).map(({ node }) => node);
    for (const change of changes) this.moves.set(change.id, change);
    if (changes.length > 0) this.#lastChangeMs = this.world.scheduler.nowMs;
    this.peak.total = Math.max(this.peak.total, changes.length);
    this.peak.toNode = Math.max(this.peak.toNode, ...receivers.map((a) => receivers.filter((b) => a === b).length));
  }

  async join(first: number, last: number, { gapMs = 0, zones = '' } = {}): Promise<void> {
    for (let i = first; i <= last; i++) {
      this.world.apply({ kind: 'register_node', node: nodeOf(`n${i}`, zones ? { zone: zones[i - 1]! } : {}) });
      if (gapMs > 0) await this.world.scheduler.runFor(gapMs);
    }
  }

  /** Returns the time until the last change started or ended. */
  async settle(): Promise<number> {
    const { scheduler, controller } = this.world;
    const startedMs = scheduler.nowMs;
    do await scheduler.runFor(5_000);
    while (controller.machine.changes().length > 0 || scheduler.nowMs - this.#lastChangeMs < 5_000);
    this.world.expectConsistent();
    return this.#lastChangeMs - startedMs;
  }

  get counts(): number[] {
    return [...replicaCounts(this.world.controller.map).values()].sort((a, b) => a - b);
  }
}

describe('growing', () => {
  it('fills three new nodes at the same time', { tags: 'slow' }, async () => {
    const cluster = await Cluster.start(3, 8);
    await cluster.join(4, 6);
    // The controller grows to five members meanwhile, which must not hold them up.
    await cluster.world.scheduler.runFor(1_500);
    expect(cluster.moves.size).toBe(3);
    // Twelve moves of 2 to 3 s.
    expect(await cluster.settle()).toBeLessThan(13_000);
    expect(cluster.peak).toEqual({ total: 3, toNode: 1 });
    expect(cluster.counts).toEqual([4, 4, 4, 4, 4, 4]);
    expect(cluster.moves.size).toBe(12);
  });

  it.each([
    [3, 6, 8, 0],
    [3, 6, 8, COPY_MS],
    [3, 9, 9, 0],
    [4, 7, 21, 300],
  ])(
    'moves no replica twice when %i nodes become %i a second apart (%i shards, copies of %i ms)',
    { tags: 'slow' },
    async (before, after, shards, copyMs) => {
      const cluster = await Cluster.start(before, shards, {}, copyMs);
      await cluster.join(before + 1, after, { gapMs: 1_000 });
      await cluster.settle();
      const share = (3 * shards) / after;
      expect(cluster.counts).toEqual(Array(after).fill(share));
      expect(cluster.moves.size).toBe(share * (after - before));
    },
  );

  it('starts a move as soon as the previous one has ended', async () => {
    const cluster = await Cluster.start(3, 16, { joinSettleMs: 0 }, 0);
    await cluster.join(4, 4);
    expect(await cluster.settle()).toBeLessThan(4_000);
    expect(cluster.moves.size).toBe(12);
  });

  it('keeps to the limit for the whole cluster', async () => {
    const cluster = await Cluster.start(6, 12, { movesMax: 4 });
    await cluster.join(7, 12);
    await cluster.settle();
    expect(cluster.peak).toEqual({ total: 4, toNode: 1 });
  });

  it('limits the snapshots that one node sends', async () => {
    const cluster = await Cluster.start(5, 20);
    const { world } = cluster;
    for (const { id } of world.controller.map.shards)
      world.apply({ kind: 'prefer_leader', group: id, node: 'n1', pinned: true });
    await cluster.join(6, 20);
    await world.scheduler.runFor(COPY_MS);
    const fromN1 = [...cluster.moves.values()].filter(({ target }) => target[0]!.node === 'n1');
    expect(fromN1).toHaveLength(2);
  });

  it.each([
    ['equal zones', 3, 'abcabc'],
    ['unequal zones', 3, 'abcaabab'],
    ['new zones', 3, 'aaabbbccc'],
  ])('reaches the spread of sequential moves in %s', { tags: 'slow' }, async (_, before, zones) => {
    const grow = async (settings: Partial<DriverSettings>): Promise<Cluster> => {
      const cluster = await Cluster.start(before, 12, settings);
      await cluster.join(1, zones.length, { zones });
      await cluster.settle();
      return cluster;
    };
    const [parallel, sequential] = [await grow({}), await grow(SEQUENTIAL)];
    expect(parallel.peak.total).toBeGreaterThan(2);
    expect(parallel.counts).toEqual(sequential.counts);
    expect(parallel.moves.size).toBeLessThanOrEqual(sequential.moves.size);
  });
});

it('drains a node to several others at the same time', async () => {
  const cluster = await Cluster.start(6, 10);
  cluster.world.apply({ kind: 'drain_node', node: 'n6' });
  await cluster.settle();
  expect(hasLeft(cluster.world, 'n6')).toBe(true);
  expect(cluster.peak.total).toBeGreaterThan(2);
  expect(cluster.peak.toNode).toBe(1);
});

it('adds the replicas of several shards at the same time', async () => {
  const cluster = await Cluster.start(8, 8);
  expect(cluster.world.apply({ kind: 'reshard', shards: 8, replicas: 4 }).kind).toBe('plan_started');
  await cluster.settle();
  expect(cluster.world.controller.latest.resizes!.map(({ phase }) => phase)).toEqual(Array(8).fill('done'));
  expect(cluster.moves.size).toBe(8);
  expect(cluster.peak.total).toBeGreaterThan(2);
  expect(cluster.peak.toNode).toBe(1);
});

describe('repair', () => {
  it('rebuilds on all nodes at the same time, two replicas on each', async () => {
    const cluster = await Cluster.start(6, 24);
    lose(cluster.world, 'n6');
    await cluster.settle();
    expect(isInAnyGroup(cluster.world, 'n6')).toBe(false);
    expect(cluster.peak.total).toBeGreaterThan(4);
    expect(cluster.peak.toNode).toBe(2);
  });

  it('starts although a drain occupies every node, and the drain waits for it', { tags: 'slow' }, async () => {
    const cluster = await Cluster.start(7, 28, {}, 20_000);
    const { world, moves } = cluster;
    world.apply({ kind: 'drain_node', node: 'n7' });
    await world.scheduler.runFor(2_000);
    const draining = moves.size;
    lose(world, 'n6');
    await world.until(() => [...moves.values()].some(({ rebuild }) => rebuild), 'no rebuild starts', 3_000);
    await world.scheduler.runFor(30_000);
    expect([...moves.values()].slice(draining, draining + 5).map(({ rebuild }) => rebuild)).toEqual(
      Array(5).fill(true),
    );
    await world.until(() => hasLeft(world, 'n7') && !isInAnyGroup(world, 'n6'), 'not repaired');
  });
});
