/**
 * Runs the member driver on 3 to 30 nodes with uneven zones, hosts, disks and replica limits, through random losses,
 * returns, joins, drains, splits and changes of the replication factor. The checks use brute force on the world's true
 * state, and share no code with placement.
 */

import { expect, it } from 'vitest';
import { findSplitSources } from '../../../src/kv/server/admin/plans/split-space.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import {
  type ControllerCommand,
  commandCheck,
  draftReshard,
  groupsOf,
  nextShardId,
  nodesOf,
  pendingResizes,
  toleranceOf,
} from '../../../src/shardctrl/index.ts';
import { REBUILD_AFTER_MS, SETTINGS } from '../support/member-helpers.ts';
import { MemberWorld } from '../support/member-world.ts';
import { MemoryController, nodeOf, receiptOf } from '../support/memory-controller.ts';

const FIRST_SEED = Number(process.env['QUORATE_AUTOMATION_SEED'] ?? 1);
const SEEDS = Number(process.env['QUORATE_AUTOMATION_SEEDS'] ?? 56);
const STEPS = 10;
const MAX_NODES = 30;
const MIB = 2 ** 20;
/** Longer than every backoff and interval of the driver. */
const REST_MS = 7_000;
/** Longer than the timeout of a call to a group that has long had no majority. */
const STALLED_REST_MS = 40_000;
const MAX_REST_ATTEMPTS = 60;

type Label = 'host' | 'zone';

function* subsets<T>(items: readonly T[], size: number, from = 0): Generator<T[]> {
  if (size === 0) yield [];
  else
    for (let i = from; i < items.length; i++)
      for (const rest of subsets(items, size - 1, i + 1)) yield [items[i]!, ...rest];
}

class Run {
  readonly #random: SeededRandom;
  /** A zone that is listed several times gets more nodes. Empty if zones are not in use. */
  readonly #zones: string;
  /** 0 if hosts are not in use. */
  readonly #hostsPerZone: number;
  readonly #isTight: boolean;
  readonly #labels = new Map<string, Partial<Record<Label, string>>>();
  readonly #overfills: string[] = [];
  #world!: MemberWorld;

  constructor(seed: number) {
    this.#random = new SeededRandom(seed);
    this.#zones = this.#random.pick(['', 'ab', 'abc', 'abc', 'aabbc', 'aaaabc', 'aaabbcd', 'abcde']);
    this.#hostsPerZone = this.#random.pick([0, 2, 3, 10]);
    this.#isTight = this.#random.chance(0.7);
  }

  get #map() {
    return this.#world.controller.map;
  }

  get #nodes(): string[] {
    return this.#map.nodes.map(({ id }) => id);
  }

  readonly #isUp = (node: string): boolean => this.#world.isUp(node);

  #hasMajority(members: readonly string[], works = this.#isUp): boolean {
    return 2 * members.filter(works).length > members.length;
  }

  #domainOf(node: string, label: Label | null): string {
    return (label && this.#labels.get(node)?.[label]) ?? node;
  }

  #newNode() {
    const zone = this.#zones && this.#random.pick([...this.#zones]);
    const host = this.#hostsPerZone > 0 && `h${zone}${this.#random.int(1, this.#hostsPerZone)}`;
    const node = nodeOf(`n${this.#labels.size + 1}`, { ...(zone && { zone }), ...(host && { host }) });
    this.#labels.set(node.id, node.labels);
    return node;
  }

  #limit(node: string): void {
    if (!this.#isTight) return;
    const [world, random] = [this.#world, this.#random];
    const bytes = (world.usedBytes(node) || 300 * MIB) * random.pick([1.05, 1.2, 1.2, 1.5, 2, 10]);
    world.limits.set(node, { bytes, replicas: world.groupsOn(node).length + random.pick([1, 3, 100, 100]) });
  }

  async run(nodeCount: number): Promise<void> {
    const random = this.#random;
    const controller = await MemoryController.open();
    const nodes = Array.from({ length: nodeCount }, () => this.#newNode());
    controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: random.int(1, 6 + nodeCount), replicas: 3 });
    controller.apply({ kind: 'change_settings', rebuildAfterMs: REBUILD_AFTER_MS });
    this.#world = new MemberWorld(controller, { ...SETTINGS, repairIntervalMs: 500 });
    const world = this.#world;
    for (const { id } of this.#map.shards) world.shardBytes.set(id, random.int(10, 200) * MIB);
    for (const node of this.#nodes) this.#limit(node);
    world.onReplica = (node, group) => {
      if (!this.#hasRoom(node, group, 0)) this.#overfills.push(`group ${group} overfills ${node}`);
    };
    world.elect();
    for (let step = 0; step < STEPS; step++) {
      this.#step();
      await (random.chance(0.3) ? this.#checkAtRest() : world.scheduler.runFor(random.int(50, 3_000)));
    }
    await this.#checkAtRest();
    for (const node of this.#nodes) world.comeBack(node);
    await this.#checkAtRest();
    world.expectConsistent();
    world.crash();
  }

  /** True if, with `added` more replicas of the group, the node is within its limit and its data can grow by a tenth. */
  #hasRoom(node: string, group: number, added: 0 | 1, growth = 1.1): boolean {
    const world = this.#world;
    const { bytes, replicas } = world.limits.get(node) ?? { bytes: Infinity, replicas: Infinity };
    const groupBytes = world.shardBytes.get(group) ?? 0;
    const hasSpace = groupBytes === 0 || growth * (world.usedBytes(node) + added * groupBytes) <= bytes + 1 - 2 * added;
    return hasSpace && world.groupsOn(node).length + added <= replicas;
  }

  #step(): void {
    const [world, random] = [this.#world, this.#random];
    const node = random.pick(this.#nodes);
    const lose = (label: Label | null) => () => {
      for (const other of this.#nodes.filter(this.#isUp))
        if (this.#domainOf(other, label) === this.#domainOf(node, label)) world.goDown(other);
    };
    const giveBack = (share: number) => () => {
      for (const other of this.#nodes) if (!this.#isUp(other) && random.chance(share)) world.comeBack(other);
    };
    const join = () => {
      if (this.#nodes.length === MAX_NODES) return;
      const added = this.#newNode();
      this.#limit(added.id);
      world.apply({ kind: 'register_node', node: added });
    };
    random.pick([
      ...([null, null, 'host', 'zone'] as const).map(lose),
      ...[0.5, 1, 1].map(giveBack),
      join,
      () => world.elect(),
      () => this.#request({ kind: 'drain_node', node }),
      () => this.#split(),
      () => this.#resize(),
    ])();
  }

  get #measured() {
    return { map: this.#map, capacity: this.#world.measure(this.#map), healthy: this.#isUp };
  }

  /** Applies a command unless the controller leader's check rejects it. Returns true if a plan has started. */
  #request(command: ControllerCommand): boolean {
    const view = { ...this.#measured, isMissing: (node: string) => !this.#isUp(node) };
    if (commandCheck(this.#world.controller.machine, command)!(view) !== null) return false;
    return this.#world.apply(command).kind === 'plan_started';
  }

  /** A reshard that concerns only one shard. */
  #specFor(shard: number) {
    const excludeShards = this.#map.shards.map(({ id }) => id).filter((id) => id !== shard);
    return { excludeShards, downNodes: this.#nodes.filter((node) => !this.#isUp(node)) };
  }

  #resize(): void {
    const { id } = this.#random.pick(this.#map.shards);
    this.#request({ kind: 'reshard', shards: this.#map.shards.length, replicas: 5, ...this.#specFor(id) });
  }

  /** Halves a shard at once, under the conditions of an automatic split. The member driver then places the new one. */
  #split(): void {
    const world = this.#world;
    const source = this.#random.pick(this.#map.shards);
    if (!world.isSettled() || !nodesOf(source).every(this.#isUp)) return;
    const child = nextShardId(this.#map, []);
    const spec = { shards: this.#map.shards.length + 1, replicas: null, ...this.#specFor(source.id) };
    const { splitSources } = findSplitSources(this.#measured, (splitSources) =>
      draftReshard(this.#map, child, { ...spec, splitSources }),
    );
    if (!splitSources.includes(source.id) || !this.#request({ kind: 'reshard', ...spec, splitSources })) return;
    const { id: plan, moves } = world.controller.latest;
    const started = world.apply({ kind: 'start_batch', plan, planMove: 'm1', slots: moves[0]!.slots });
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    // Until the cleanup has ended, both shards may have files of the full size.
    const bytes = world.shardBytes.get(source.id)!;
    world.shardBytes.set(child, bytes);
    world.formGroup(child);
    world.shardBytes.set(child, bytes / 2).set(source.id, bytes / 2);
    world.apply({ kind: 'publish', move: started.move, receipt: receiptOf() });
    world.apply({ kind: 'batch_done', move: started.move, pauseMs: 1 });
  }

  async #comeToRest(): Promise<void> {
    const world = this.#world;
    for (let attempt = 0; attempt < MAX_REST_ATTEMPTS; attempt++) {
      const { index } = world.controller;
      await world.scheduler.runFor(world.isSettled() ? REST_MS : STALLED_REST_MS);
      if (world.controller.index !== index) continue;
      const plan = world.controller.machine.runningPlan();
      if (plan === null) return;
      // The test stands in for the plan driver, and for an operator who cancels a plan that cannot proceed.
      if (pendingResizes(plan).length > 0) world.apply({ kind: 'plan_control', plan: plan.id, action: 'cancel' });
      world.apply({ kind: 'plan_finished', plan: plan.id, warnings: [] });
      if (world.controller.machine.runningPlan() !== null) return;
    }
    throw new Error(`the automation does not come to rest: ${world.trace.slice(-40).join('\n')}`);
  }

  async #checkAtRest(): Promise<void> {
    await this.#comeToRest();
    expect(this.#overfills).toEqual([]);
    expect(toleranceOf(this.#map, { counts: this.#isUp, linked: () => true })).toEqual({
      nodes: this.#survivedLosses(null),
      hosts: this.#hostsPerZone === 0 ? null : this.#survivedLosses('host'),
      zones: this.#zones === '' ? null : this.#survivedLosses('zone'),
    });
    const { machine } = this.#world.controller;
    if (machine.runningPlan() !== null) return;
    for (const [group, entry] of groupsOf(this.#map)) {
      const isStalled = machine.changes().some((change) => change.group === group);
      if (!isStalled && this.#hasMajority(nodesOf(entry))) this.#checkGroup(group, nodesOf(entry), entry.replicas);
    }
  }

  /** Removes every set of domains of one size, then of the next, until some group loses its majority. */
  #survivedLosses(label: Label | null): number {
    const domains = [...new Set(this.#nodes.map((node) => this.#domainOf(node, label)))];
    const groups = groupsOf(this.#map).map(([, entry]) => nodesOf(entry));
    for (let count = 1; ; count++) {
      for (const lost of subsets(domains, count)) {
        const works = (node: string): boolean => this.#isUp(node) && !lost.includes(this.#domainOf(node, label));
        if (!groups.every((members) => this.#hasMajority(members, works))) return count - 1;
      }
    }
  }

  #checkGroup(group: number, members: readonly string[], replicas: number): void {
    const stays = (node: string): boolean => this.#isUp(node) && !this.#map.draining.includes(node);
    const others = this.#nodes.filter((node) => stays(node) && !members.includes(node));
    const fitting = others.filter((node) => this.#hasRoom(node, group, 1));
    const { obstacles } = this.#world.leader!.driver.tracker;
    const what = `group ${group} on ${members}`;
    if (!members.every(stays) || (group !== 0 && members.length < replicas)) {
      expect(fitting, `${what} could be repaired`).toEqual([]);
      if (group === 0) expect(members.length, `${what} could shrink`).toBeLessThanOrEqual(3);
      if (others.length > 0) expect(obstacles, `${what} waits without a reason`).not.toEqual([]);
      return;
    }
    const risk = this.#riskOf(members);
    expect(risk, `${what} could be spread better`).toBe(this.#lowestRisk(members, fitting));
    if (this.#lowestRisk(members, others) < risk) expect(obstacles, `${what} lacks space`).not.toEqual([]);

    // Counts are even wherever neither the spread nor a small disk is in the way.
    const countOf = (node: string): number => this.#world.groupsOn(node).filter((id) => id !== 0).length;
    for (const to of group === 0 ? [] : fitting.filter((node) => this.#hasRoom(node, group, 1, 2))) {
      for (const from of members.filter((node) => countOf(node) >= countOf(to) + 2)) {
        const moved = members.map((node) => (node === from ? to : node));
        expect(this.#riskOf(moved), `${what} could move from ${from} to ${to}`).toBeGreaterThan(risk);
      }
    }
  }

  /** In decimal places: the members beyond a minority in any host, the same for zones, then the pairs that share each. */
  #riskOf(members: readonly string[]): number {
    const minority = Math.max(1, Math.floor((members.length - 1) / 2));
    const [hosts, zones] = (['host', 'zone'] as const).map((label) => {
      const domains = members.map((node) => this.#domainOf(node, label));
      const counts = [...new Set(domains)].map((domain) => domains.filter((other) => other === domain).length);
      const sum = (of: (count: number) => number): number => counts.reduce((total, count) => total + of(count), 0);
      return { excess: sum((n) => Math.max(0, n - minority)), pairs: sum((n) => (n * (n - 1)) / 2) };
    });
    return 1e6 * hosts!.excess + 1e4 * zones!.excess + 100 * hosts!.pairs + zones!.pairs;
  }

  /** Tries every placement. Nodes with equal labels are interchangeable, so it tries only how many of them to take. */
  #lowestRisk(members: readonly string[], others: readonly string[]): number {
    const kindOf = (node: string): string => JSON.stringify(this.#labels.get(node));
    const nodes = [...members, ...others].sort((a, b) => kindOf(a).localeCompare(kindOf(b)));
    const kinds = nodes.map(kindOf);
    let lowest = this.#riskOf(members);
    const extend = (chosen: readonly string[], from: number): void => {
      // Padding with domains of their own gives a lower bound.
      const risk = this.#riskOf([...chosen, ...members.slice(chosen.length).map((_, i) => `free${i}`)]);
      if (risk >= lowest) return;
      if (chosen.length === members.length) lowest = risk;
      else
        for (let i = from; i < nodes.length; i++)
          if (i === from || kinds[i] !== kinds[i - 1]) extend([...chosen, nodes[i]!], i + 1);
    };
    extend([], 0);
    return lowest;
  }
}

const cases = Array.from({ length: SEEDS }, (_, i) => FIRST_SEED + i).map((seed) => ({
  seed,
  // Every other cluster is small, because those run out of nodes and zones.
  nodes: 3 + (Math.floor(seed / 2) % (seed % 2 === 0 ? MAX_NODES - 2 : 6)),
}));

it.each(cases)('comes to rest with the best spread and no full disk (seed $seed, $nodes nodes)', ({ seed, nodes }) =>
  new Run(seed).run(nodes),
);
