/**
 * Checks that automatic repairs converge after random joins, drains, failures, reshards and membership changes. Changes
 * complete instantly here; member-driver.test.ts covers their execution.
 */

import { expect, it } from 'vitest';
import { SeededRandom } from '../../../src/seeded-random.ts';
import type { ControllerCommand, ShardEntry } from '../../../src/shardctrl/index.ts';
import { drainedNodes, nextRepair } from '../../../src/shardctrl/membership/member-repair.ts';
import { nextRebuild, rebuildView } from '../../../src/shardctrl/membership/rebuild.ts';
import { executePlan, MemoryController, nodeOf } from '../support/memory-controller.ts';

const SEEDS_PER_TEST = 100;
const STEPS = 25;
const MAX_NODES = 12;
/** More changes in a row than any of these clusters needs. */
const MAX_CHANGES = 400;
const CAUSE = 'manual';

class RandomRun {
  readonly #random: SeededRandom;
  readonly #controller: MemoryController;
  readonly #down = new Set<string>();
  readonly #trace: string[] = [];
  #nodes = 0;
  /** The first violation and the commands that led to it. */
  fault: string | null = null;

  private constructor(random: SeededRandom, controller: MemoryController) {
    this.#random = random;
    this.#controller = controller;
  }

  static async begin(seed: number): Promise<RandomRun> {
    const run = new RandomRun(new SeededRandom(seed), await MemoryController.open());
    const random = run.#random;
    const nodes = Array.from({ length: random.int(3, 6) }, () => run.#newNode());
    const replicas = random.chance(0.3) ? 2 : null;
    run.#apply({ kind: 'init', clusterId: 'c', nodes, shards: random.int(1, 6), replicas });
    return run;
  }

  #newNode(): ReturnType<typeof nodeOf> {
    const random = this.#random;
    const labels = random.chance(0.5) ? { zone: random.pick(['a', 'b', 'c']), host: `h${random.int(1, 5)}` } : {};
    return nodeOf(`n${++this.#nodes}`, labels);
  }

  #apply(command: ControllerCommand): ReturnType<MemoryController['apply']> {
    const result = this.#controller.apply(command);
    this.#trace.push(`${JSON.stringify(command)}: ${result.kind}`);
    if (result.kind === 'change_started') this.#controller.apply({ kind: 'members_changed', change: result.change });
    if (result.kind === 'plan_started' && !result.done) executePlan(this.#controller);
    return result;
  }

  run(): void {
    for (let step = 0; step < STEPS; step++) {
      this.#step();
      if (this.#random.chance(0.8)) this.#settle();
    }
    this.#down.clear();
    this.#settle();
    this.#check();
  }

  #step(): void {
    const random = this.#random;
    const { nodes, shards } = this.#controller.map;
    const { id: node } = random.pick(nodes);
    const { id: group, members } = random.pick(shards);
    const change = { kind: 'change_members', group, cause: CAUSE } as const;
    const less = { remove: [random.pick(members).node], add: [], replicas: members.length - 1 };
    const more = { remove: [], add: [node], replicas: members.length + 1 };
    const exclude = random.chance(0.3) ? [node] : [];
    const steps = [
      () => nodes.length < MAX_NODES && this.#apply({ kind: 'register_node', node: this.#newNode() }),
      () => this.#apply({ kind: 'drain_node', node }),
      () => this.#apply({ kind: 'drain_node', node }),
      () => this.#down.size === 0 && this.#down.add(node),
      () => this.#down.clear(),
      () =>
        this.#apply({ kind: 'reshard', shards: random.int(1, 8), downNodes: [...this.#down], excludeNodes: exclude }),
      () => this.#apply({ ...change, ...less }),
      () => this.#apply({ ...change, ...more }),
      () => this.#apply({ kind: 'change_settings', rebuildAfterMs: random.chance(0.5) ? null : 600_000 }),
    ];
    random.pick(steps)();
  }

  /** Applies automatic changes until none is due. */
  #settle(): void {
    const { machine } = this.#controller;
    const healthy = (node: string): boolean => !this.#down.has(node);
    const downForMs = (node: string): number | null => (healthy(node) ? null : 3_600_000);
    for (let changes = 0; changes < MAX_CHANGES; changes++) {
      const { map } = this.#controller;
      for (const node of drainedNodes(map)) this.#apply({ kind: 'remove_node', node });
      const seen = { changes: machine.changes(), plan: null, settings: machine.settings(), healthy, downForMs };
      const view = rebuildView({ map: this.#controller.map, ...seen });
      const proposal = nextRebuild(view) ?? nextRepair(view);
      if (proposal === null) return;
      if (proposal === 'wait') throw new Error('a change waits although there are no limits');
      if (this.#apply({ kind: 'change_members', ...proposal }).kind !== 'change_started')
        return this.#fail('an automatic change was rejected');
    }
    this.#fail('repairs do not converge');
  }

  #check(): void {
    const { draining, shards, controller, nodes } = this.#controller.map;
    if (draining.length > 0) this.#fail(`${draining} are never empty`);
    for (const shard of shards) this.#checkShard(shard);
    // Five members survive the loss of a host or zone only if none has more than two of them.
    const onlyThreeSurvive = ['host', 'zone'].some((label) => {
      const domains = nodes.map(({ id, labels }) => labels[label] ?? id);
      const usable = domains.filter((domain, i) => domains.slice(0, i).filter((other) => other === domain).length < 2);
      return new Set(domains).size >= 3 && usable.length < 5;
    });
    const keepsThree = onlyThreeSurvive && shards.every(({ replicas }) => replicas < 5);
    const due = nodes.length >= 5 && !keepsThree ? 5 : Math.min(3, nodes.length);
    if (controller.members.length !== due) this.#fail(`the controller has ${controller.members.length} members`);
  }

  #checkShard({ id, members, replicas, avoids }: ShardEntry): void {
    const on = members.map(({ node }) => node);
    const able = this.#controller.map.nodes.filter((node) => on.includes(node.id) || !avoids.includes(node.id));
    if (new Set(on).size < on.length) this.#fail(`s${id} is twice on a node`);
    if (on.length !== Math.min(replicas, able.length)) this.#fail(`s${id} has ${on.length} of ${replicas} replicas`);
  }

  #fail(what: string): void {
    this.fault ??= `${what}; ${this.#trace.slice(-12).join(' | ')}`;
  }
}

it.each([1, 101, 201, 301])(`converges after ${STEPS} random operations (seeds from %i)`, async (first) => {
  for (let seed = first; seed < first + SEEDS_PER_TEST; seed++) {
    const run = await RandomRun.begin(seed);
    run.run();
    expect(run.fault, `seed ${seed}`).toBeNull();
  }
});
