/**
 * A cluster under the member driver that records every Raft configuration in which a group tolerates fewer failures than
 * before its change began. Tolerance is found by brute force, which shares no code with placement.
 */

import type { ConfState } from '../../../src/raft/index.ts';
import { groupsOf, NEWEST_LEVEL, type ShardMap } from '../../../src/shardctrl/index.ts';
import { SETTINGS } from './member-helpers.ts';
import { MemberWorld } from './member-world.ts';
import { MemoryController, nodeOf, receiptOf } from './memory-controller.ts';

export type Labels = Readonly<Record<string, string>>;

/** How many nodes, hosts and zones can fail. */
export type Survived = readonly [nodes: number, hosts: number, zones: number];

export function* subsets<T>(items: readonly T[], size: number, from = 0): Generator<T[]> {
  if (size === 0) yield [];
  else
    for (let i = from; i < items.length; i++)
      for (const rest of subsets(items, size - 1, i + 1)) yield [items[i]!, ...rest];
}

export const isAtLeast = (a: Survived, b: Survived): boolean => a.every((count, i) => count >= b[i]!);

/** `voterSets` has two entries during a joint change, and each needs a majority. */
export function survivedBy({ nodes }: ShardMap, ...voterSets: readonly (readonly string[])[]): Survived {
  const count = (label: string): number => {
    const domainOf = (node: string): string => nodes.find(({ id }) => id === node)!.labels[label] ?? node;
    const domains = [...new Set(voterSets.flat().map(domainOf))];
    for (let failures = 1; ; failures++)
      for (const lost of subsets(domains, failures))
        for (const voters of voterSets)
          if (2 * voters.filter((node) => !lost.includes(domainOf(node))).length <= voters.length) return failures - 1;
  };
  return [count('none'), count('host'), count('zone')];
}

export interface Drop {
  readonly group: number;
  readonly from: Survived;
  readonly to: Survived;
  readonly voters: readonly string[];
  readonly cause: string | undefined;
}

/** Longer than every backoff and interval of the driver. */
const REST_MS = 7_000;

export class GrowingCluster {
  readonly world: MemberWorld;
  readonly drops: Drop[] = [];
  readonly #survived = new Map<number, Survived>();

  private constructor(world: MemberWorld) {
    this.world = world;
    for (const [group] of groupsOf(this.map)) this.#survived.set(group, this.survivedOf(group));
    world.onConf = (group, conf) => this.#check(group, conf);
  }

  /** Starts the nodes n1… with the given labels, and waits until they are spread. */
  static async start(labels: readonly Labels[], shards: number, replicas = 3): Promise<GrowingCluster> {
    const controller = await MemoryController.open();
    const nodes = labels.map((each, i) => nodeOf(`n${i + 1}`, each));
    controller.apply({ kind: 'init', clusterId: 'c', nodes, shards, replicas, level: NEWEST_LEVEL });
    const cluster = new GrowingCluster(new MemberWorld(controller, { ...SETTINGS, repairIntervalMs: 500 }));
    cluster.world.elect();
    await cluster.rest();
    cluster.drops.length = 0;
    return cluster;
  }

  get map(): ShardMap {
    return this.world.controller.map;
  }

  get downNodes(): string[] {
    return this.map.nodes.flatMap(({ id }) => (this.world.isUp(id) ? [] : id));
  }

  survivedOf(group: number): Survived {
    return survivedBy(this.map, this.world.nodesOf(group));
  }

  join(labels: Labels): string {
    const node = nodeOf(`n${this.map.nodes.length + 1}`, labels);
    this.world.apply({ kind: 'register_node', node, supportedLevel: NEWEST_LEVEL });
    return node.id;
  }

  /** Does the plan driver's part of the running plan's only split. The member driver then relocates the new shard. */
  finishSplit(): void {
    const { world } = this;
    const { id: plan, moves } = world.controller.latest;
    const { slots, to } = moves[0]!;
    const started = world.apply({ kind: 'start_batch', plan, planMove: 'm1', slots });
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    world.formGroup(to);
    this.#survived.set(to, this.survivedOf(to));
    world.apply({ kind: 'publish', move: started.move, receipt: receiptOf() });
    world.apply({ kind: 'batch_done', move: started.move, pauseMs: 1 });
  }

  /** Waits until the driver has nothing left to do, and ends a plan whose replicas are in place. */
  async rest(): Promise<void> {
    const { controller, scheduler } = this.world;
    for (let attempt = 0; attempt < 100; attempt++) {
      const { index } = controller;
      await scheduler.runFor(REST_MS);
      const plan = controller.machine.runningPlan();
      if (plan?.resizes?.some(({ phase }) => phase !== 'done') !== true && plan !== null)
        this.world.apply({ kind: 'plan_finished', plan: plan.id, warnings: [] });
      if (controller.index === index) return;
    }
    throw new Error(`the automation does not come to rest: ${this.world.trace.slice(-40).join('\n')}`);
  }

  #check(group: number, { voters, outgoing }: ConfState): void {
    const sets = [voters, outgoing].filter(({ length }) => length > 0).map((set) => set.map(({ node }) => node));
    const [from, to] = [this.#survived.get(group)!, survivedBy(this.map, ...sets)];
    const change = this.world.controller.machine.changes().find((each) => each.group === group);
    if (!isAtLeast(to, from)) this.drops.push({ group, from, to, voters: sets[0]!, cause: change?.cause });
    if (sets.length === 1 && voters.length === change?.target.length) this.#survived.set(group, to);
  }
}
