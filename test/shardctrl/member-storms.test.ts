/**
 * Joins, drains, losses, reshards and changes of members in any order: whatever is due by itself then comes to an end, and leaves each
 * group what it should have. Changes are carried out at once: that they are takes place elsewhere (member-driver.test.ts).
 */
import { expect, it } from 'vitest';
import type { ControllerCommand, ShardEntry } from '../../src/shardctrl/index.js';
import { nextRebuild, rebuildView } from '../../src/shardctrl/membership/rebuild.js';
import { drainedNodes, nextRepair } from '../../src/shardctrl/membership/member-repair.js';
import { SimRandom } from '../support/random.js';
import { carryOut, MemoryController, nodeOf } from './memory-controller.js';

const SEEDS = 400;
const STEPS = 25;
const NODES_MAX = 12;
/** More changes in a row than any of these clusters needs. */
const CHANGES_MAX = 400;
const CAUSE = 'asked for by an operator';

class Storm {
  readonly #random: SimRandom;
  readonly #controller: MemoryController;
  readonly #down = new Set<string>();
  readonly #story: string[] = [];
  #nodes = 0;
  /** The first thing that was wrong, and what led to it. */
  fault: string | null = null;

  private constructor(random: SimRandom, controller: MemoryController) {
    this.#random = random;
    this.#controller = controller;
  }

  static async begin(seed: number): Promise<Storm> {
    const storm = new Storm(new SimRandom(seed), await MemoryController.open());
    const random = storm.#random;
    const nodes = Array.from({ length: random.int(3, 6) }, () => storm.#newNode());
    const replicas = random.chance(0.3) ? 2 : null;
    storm.#apply({ kind: 'init', clusterId: 'c', nodes, shards: random.int(1, 6), replicas });
    return storm;
  }

  #newNode(): ReturnType<typeof nodeOf> {
    const random = this.#random;
    const labels = random.chance(0.5) ? { zone: random.pick(['a', 'b', 'c']), host: `h${random.int(1, 5)}` } : {};
    return nodeOf(`n${++this.#nodes}`, labels);
  }

  #apply(command: ControllerCommand): ReturnType<MemoryController['apply']> {
    const result = this.#controller.apply(command);
    this.#story.push(`${JSON.stringify(command)}: ${result.kind}`);
    if (result.kind === 'change_started') this.#controller.apply({ kind: 'members_changed', change: result.change });
    if (result.kind === 'plan_started' && !result.done) carryOut(this.#controller);
    return result;
  }

  run(): void {
    for (let step = 0; step < STEPS; step++) {
      this.#step();
      if (this.#random.chance(0.8)) this.#settle();
    }
    this.#down.clear();
    this.#settle();
    this.#judge();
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
      () => nodes.length < NODES_MAX && this.#apply({ kind: 'register_node', node: this.#newNode() }),
      () => this.#apply({ kind: 'drain_node', node }),
      () => this.#apply({ kind: 'drain_node', node }),
      () => this.#down.size === 0 && this.#down.add(node),
      () => this.#down.clear(),
      () =>
        this.#apply({ kind: 'reshard', shards: random.int(1, 8), downNodes: [...this.#down], excludeNodes: exclude }),
      () => this.#apply({ ...change, ...less }),
      () => this.#apply({ ...change, ...more }),
      () => this.#apply({ kind: 'change_settings', rebuildAfter_ms: random.chance(0.5) ? null : 600_000 }),
    ];
    random.pick(steps)();
  }

  /** What is due by itself, until nothing is. */
  #settle(): void {
    const { machine } = this.#controller;
    const healthy = (node: string): boolean => !this.#down.has(node);
    const downForMs = (node: string): number | null => (healthy(node) ? null : 3_600_000);
    for (let changes = 0; changes < CHANGES_MAX; changes++) {
      const { map } = this.#controller;
      for (const node of drainedNodes(map)) this.#apply({ kind: 'remove_node', node });
      const seen = { changes: machine.changes(), plan: null, settings: machine.settings(), healthy, downForMs };
      const view = rebuildView({ map: this.#controller.map, ...seen });
      const wish = nextRebuild(view) ?? nextRepair(view);
      if (wish === null) return;
      if (this.#apply({ kind: 'change_members', ...wish }).kind !== 'change_started')
        return this.#fail('what is due is refused');
    }
    this.#fail('it never comes to rest');
  }

  #judge(): void {
    const { draining, shards, controller, nodes } = this.#controller.map;
    if (draining.length > 0) this.#fail(`${draining} are never empty`);
    for (const shard of shards) this.#judgeShard(shard);
    const due = nodes.length >= 5 ? 5 : Math.min(3, nodes.length);
    if (controller.members.length !== due) this.#fail(`the controller has ${controller.members.length} members`);
  }

  #judgeShard({ id, members, replicas, avoids }: ShardEntry): void {
    const on = members.map(({ node }) => node);
    const able = this.#controller.map.nodes.filter((node) => on.includes(node.id) || !avoids.includes(node.id));
    if (new Set(on).size < on.length) this.#fail(`s${id} is twice on a node`);
    if (on.length !== Math.min(replicas, able.length)) this.#fail(`s${id} has ${on.length} of ${replicas} replicas`);
  }

  #fail(what: string): void {
    this.fault ??= `${what}; ${this.#story.slice(-12).join(' | ')}`;
  }
}

it(`comes to rest after any storm of ${STEPS} steps`, async () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const storm = await Storm.begin(seed);
    storm.run();
    expect(storm.fault, `seed ${seed}`).toBeNull();
  }
});
