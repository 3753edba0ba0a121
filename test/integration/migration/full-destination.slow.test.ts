/** A destination with full disks has a leader and serves reads, but cannot commit. */
import { describe, expect, it } from 'vitest';
import type { GroupId } from '../../../src/raft/index.ts';
import { SlotState } from '../../../src/shardctrl/index.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { keyIn } from './isolated-move.ts';

class Fixture {
  readonly cluster: SimCluster;
  readonly from: GroupId;
  readonly to: GroupId;
  readonly slot: number;
  readonly key: string;
  /** Hosts a replica of the source. */
  readonly at: string;

  private constructor(cluster: SimCluster) {
    const map = cluster.node('n1').maps.map!;
    const controllers = map.controller.members.map(({ node }) => node);
    const counts = map.shards.map(({ members }) => members.filter(({ node }) => controllers.includes(node)).length);
    // The controller keeps its majority.
    const to = map.shards[counts.indexOf(Math.min(...counts))]!;
    const from = map.shards.find(({ id }) => id !== to.id)!;
    this.cluster = cluster;
    this.from = from.id;
    this.to = to.id;
    this.slot = from.slots[0]![0];
    this.key = keyIn(this.slot);
    this.at = from.members[0]!.node;
  }

  static async create(): Promise<Fixture> {
    const cluster = await SimCluster.healthy({ nodes: 9, shards: 3, seed: 1 });
    await cluster.scheduler.runFor(15_000);
    const fixture = new Fixture(cluster);
    expect(await cluster.put(fixture.at, fixture.key, 'v')).toMatchObject({ kind: 'stored' });
    return fixture;
  }

  state(): SlotState {
    return this.cluster.shard(this.from).stateOf(this.slot);
  }

  async move(): Promise<void> {
    const order = { slots: `${this.slot}`, to: `s${this.to}`, dry_run: false };
    unwrap(await this.cluster.settle(this.cluster.node(this.at).admin.move(order, 5_000)));
  }

  /** Fills the destination's disks and writes until their logs report it. */
  async fill(whose: 'all' | 'followers'): Promise<void> {
    const { cluster, to } = this;
    const { members, slots } = cluster.node(this.at).maps.shard(to)!;
    const leader = cluster.leaderOf(to)!;
    const machines = members.map(({ node }) => cluster.machine(node));
    const filled = machines.filter(({ id }) => whose === 'all' || id !== leader);
    for (const { disk } of filled) disk.limitTo(disk.usedBytes());
    while (!filled.every(({ log }) => log!.full)) {
      void cluster.send(leader, put(keyIn(slots[0]![0]), 'x'.repeat(10_000)), { timeoutMs: 100 });
      await cluster.scheduler.runFor(1);
    }
  }

  /** Slows the network so that the disks fill between the first page and the freeze. */
  async fillDuringCopy(whose: 'all' | 'followers'): Promise<void> {
    const { cluster, to, slot } = this;
    cluster.network.setFaults({ delayMinMs: 20, delayMaxMs: 25 });
    await this.move();
    await cluster.until(() => cluster.shard(to).stateOf(slot) === SlotState.Importing, 'the first page');
    await this.fill(whose);
    expect(this.state()).toBe(SlotState.Exporting);
    cluster.network.setFaults({ delayMinMs: 0.1, delayMaxMs: 1 });
  }

  async freeSpaceAndFinish(): Promise<void> {
    for (const { disk } of this.cluster.machines.values()) disk.limitTo(Number.POSITIVE_INFINITY);
    await this.cluster.untilPlanEnds();
    expect(this.cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
    expect(await this.cluster.value(this.at, this.key)).toBe('v');
    expect(this.cluster.errors).toEqual([]);
  }
}

describe.each(['all', 'followers'] as const)('a destination with full disks (%s)', (whose) => {
  it('does not cause a freeze, and receives the slots once space is freed', async () => {
    const fixture = await Fixture.create();
    const { cluster, key, at } = fixture;
    await fixture.fillDuringCopy(whose);
    await cluster.scheduler.runFor(10_000);
    expect(await cluster.value(at, key)).toBe('v');
    await fixture.freeSpaceAndFinish();
  });

  it('does not keep the source exporting indefinitely', async () => {
    const fixture = await Fixture.create();
    const { cluster, key, at } = fixture;
    await fixture.fillDuringCopy(whose);
    for (let i = 0; i < 18; i++) {
      expect(await cluster.put(at, `{${key}}-${i}`, 'v')).toMatchObject({ kind: 'stored' });
      await cluster.scheduler.runFor(5_000);
    }
    expect(fixture.state()).toBe(SlotState.Own);
    await fixture.freeSpaceAndFinish();
  });
});
