/**
 * Grows clusters with random hosts, zones and join orders, with new nodes that are slow, broken or dead, and checks every
 * Raft configuration on the way and the outcome.
 */

import { expect, it } from 'vitest';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { draftReshard, groupsOf, nextShardId, toleranceWarnings } from '../../../src/shardctrl/index.ts';
import {
  type Drop,
  GrowingCluster,
  isAtLeast,
  type Labels,
  type Survived,
  subsets,
  survivedBy,
} from '../support/growing-cluster.ts';

const FIRST_SEED = Number(process.env['QUORATE_GROWTH_SEED'] ?? 1);
const SEEDS = Number(process.env['QUORATE_GROWTH_SEEDS'] ?? 100);
const STEPS = 8;
const MAX_NODES = 10;
/** A warning names no more shards than this. */
const MAX_SHARDS = 5;

/** With `crossed`, one host label occurs in several zones. With `partial`, some nodes have no labels. */
const SCHEMES = ['hosts', 'zones', 'nested', 'nested', 'nested', 'crossed', 'partial'] as const;

class Run {
  readonly #random: SeededRandom;
  readonly #scheme: (typeof SCHEMES)[number];
  /** A domain that is listed several times gets more nodes. */
  readonly #domains: string;
  #cluster!: GrowingCluster;

  constructor(seed: number) {
    this.#random = new SeededRandom(seed);
    this.#scheme = this.#random.pick(SCHEMES);
    this.#domains = this.#random.pick(['ab', 'abc', 'abc', 'aabbc', 'aaabc', 'abcd', 'aaabbcd', 'abcdef']);
  }

  #labels(outer = this.#random.pick([...this.#domains])): Labels {
    const inner = this.#random.int(1, 3);
    switch (this.#scheme) {
      case 'hosts':
        return { host: outer };
      case 'zones':
        return { zone: outer };
      case 'nested':
        return { zone: outer, host: `${outer}${inner}` };
      case 'crossed':
        return { zone: outer, host: `h${inner}` };
      case 'partial':
        return inner === 1 ? {} : { host: outer };
    }
  }

  async run(): Promise<void> {
    const random = this.#random;
    const first = random.chance(0.6) ? [...'abc'] : Array.from({ length: random.int(3, 6) }, () => undefined);
    const cluster = await GrowingCluster.start(
      first.map((outer) => this.#labels(outer)),
      random.int(1, 4),
    );
    this.#cluster = cluster;
    const { world } = cluster;
    const { progress } = world;
    const delaysMs = new Map<string, number>();
    world.progress = (node, ageMs) => progress(node, ageMs - (delaysMs.get(node) ?? 0));
    for (let step = 0; step < STEPS; step++) {
      if (random.chance(0.3)) await this.#reshard();
      else if (cluster.map.nodes.length < MAX_NODES) {
        const node = cluster.join(this.#labels());
        const fault = random.pick(['slow', 'broken', 'dead', 'failover', null, null, null]);
        if (fault === 'slow') delaysMs.set(node, random.int(500, 3_000));
        if (fault === 'broken') world.broken.add(node);
        if (fault === 'dead') world.goDown(node);
        await world.scheduler.runFor(random.pick([0, 0, 300, 1_000, 10_000]));
        if (fault === 'failover') world.elect();
      }
    }
    world.broken.clear();
    delaysMs.clear();
    for (const node of cluster.downNodes) world.comeBack(node);
    await cluster.rest();
    this.#expectNoDrops();
    world.expectConsistent();
    if (this.#scheme !== 'crossed') for (const [group] of groupsOf(cluster.map)) this.#expectBest(group);
    world.crash();
  }

  /** Adds replicas, or splits a shard. Sometimes a planned node is unreachable at first. */
  async #reshard(): Promise<void> {
    const [cluster, random] = [this.#cluster, this.#random];
    const { world } = cluster;
    world.broken.clear();
    await cluster.rest();
    this.#expectNoDrops();
    const { map, downNodes } = cluster;
    const source = random.pick(map.shards).id;
    const isSplit = random.chance(0.4) && map.shards.length < MAX_SHARDS;
    const others = map.shards.flatMap(({ id }) => (id === source ? [] : id));
    const spec = isSplit
      ? { shards: map.shards.length + 1, replicas: null, splitSources: [source], excludeShards: others, downNodes }
      : { shards: map.shards.length, replicas: map.shards[0]!.replicas + random.int(1, 2), keepSlots: true, downNodes };
    const drafted = draftReshard(map, nextShardId(map, []), spec);
    if (!drafted.ok) return;
    const { resizes } = drafted.draft;
    const worse = resizes.filter(({ before, after }) => !isAtLeast(survivedBy(map, after), survivedBy(map, before)));
    const warnings = toleranceWarnings(map, drafted.draft).join();
    for (const { shard } of resizes)
      expect(warnings.includes(`s${shard}`), `s${shard}: ${warnings}`).toBe(worse.some((each) => each.shard === shard));
    const up = map.nodes.flatMap(({ id }) => (world.isUp(id) ? id : []));
    for (const { shard, before, after } of this.#scheme === 'crossed' && !isSplit ? [] : worse) {
      const avoidable = [...subsets(up, after.length)].find((set) =>
        isAtLeast(survivedBy(map, set), survivedBy(map, before)),
      );
      expect(avoidable, `s${shard} goes from ${before} to ${after}`).toBeUndefined();
    }

    expect(world.apply({ kind: 'reshard', ...spec }).kind).toBe('plan_started');
    if (isSplit) cluster.finishSplit();
    const away = random.pick(up);
    if (random.chance(0.5)) world.hidden.add(away);
    await world.scheduler.runFor(random.int(500, 8_000));
    world.hidden.clear();
    await cluster.rest();
    this.#expectNoDrops(({ group, from, to }) => {
      // The controller follows shards of five replicas that cannot keep a tolerance.
      const announced = worse.filter(({ shard }) => shard === group || group === 0);
      return announced.some(({ after }) => isAtLeast(to, lowest(from, survivedBy(map, after))));
    });
  }

  /** The controller may give up a tolerance that no shard has, in return for another. */
  #expectNoDrops(isAnnounced: (drop: Drop) => boolean = () => false): void {
    const cluster = this.#cluster;
    const isUnused = ({ group, from, to }: Drop): boolean =>
      group === 0 &&
      cluster.map.shards.every(({ id }) => isAtLeast(to, lowest(from, cluster.survivedOf(id)))) &&
      cluster.survivedOf(0).some((count, i) => count > from[i]!);
    const drops = cluster.drops.splice(0).filter((drop) => !isAnnounced(drop) && !isUnused(drop));
    const labels = cluster.map.nodes.map((node) => Object.values(node.labels).join('/'));
    expect(drops, `${JSON.stringify(drops)} on ${labels}`).toEqual([]);
  }

  /** No other nodes tolerate more of one kind and no less of the others. The controller may have three or five. */
  #expectBest(group: number): void {
    const { map, world } = this.#cluster;
    const present = this.#cluster.survivedOf(group);
    const ids = map.nodes.map(({ id }) => id);
    const sizes = group === 0 ? [3, 5] : [map.shards.find(({ id }) => id === group)!.replicas];
    const better = sizes
      .flatMap((size) => [...subsets(ids, size)])
      .find((set) => isAtLeast(survivedBy(map, set), present) && !isAtLeast(present, survivedBy(map, set)));
    const labels = JSON.stringify(map.nodes.map((node) => node.labels));
    if (this.#scheme !== 'partial' || group === 0)
      expect(better, `group ${group} on ${world.nodesOf(group)} of ${labels}`).toBeUndefined();
  }
}

const lowest = (a: Survived, b: Survived): Survived => [
  Math.min(a[0], b[0]),
  Math.min(a[1], b[1]),
  Math.min(a[2], b[2]),
];

it.each(Array.from({ length: SEEDS }, (_, i) => FIRST_SEED + i))('never lowers the tolerance (seed %i)', (seed) =>
  new Run(seed).run(),
);
