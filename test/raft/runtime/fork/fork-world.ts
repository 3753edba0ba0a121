/** A world whose group offers a fork from the command `fork=<index>` until the command `fork=`. */
import { expect } from 'vitest';
import type { Fork, Replica } from '../../../../src/raft/index.js';
import { ChainMachine, registerKey } from '../chain-machine.js';
import { World, type WorldNode } from '../world.js';

export const CHILD = 8;

/** The ids differ from the source's, so that an inherited configuration is noticed. */
const MEMBERS = [1, 2, 3].map((i) => ({ id: 10 + i, node: `n${i}` }));

const prepare: Fork['prepare'] = async (engine, rows) => {
  if (!engine.get(registerKey('fork'))?.length) return false;
  rows.delete(registerKey('fork'));
  rows.put(registerKey('side'), Buffer.from('child'));
  return true;
};

class ForkingMachine extends ChainMachine {
  forks(): Fork[] {
    const index = Number(this.register('fork'));
    return index === 0 ? [] : [{ group: CHILD, index, members: MEMBERS, prepare }];
  }
}

export const child = (node: WorldNode): Replica => node.host.get(CHILD)!;

export const childValue = (node: WorldNode, name: string): string | null =>
  (child(node).machine as ChainMachine).register(name);

export const childEngines = (node: WorldNode): string[] =>
  node.engines.names().filter((name) => name.startsWith(`g${CHILD}-`));

export const forksOn = (node: WorldNode): number => node.events.filter((event) => event.includes('forked')).length;

export class ForkWorld extends World {
  /** Three nodes with blank replicas of the child. n1 leads the source. */
  static async prepared(seed: string): Promise<[ForkWorld, WorldNode, WorldNode, WorldNode]> {
    const world = new ForkWorld(seed);
    for (const [i, node] of world.nodes.entries()) {
      node.newMachine = () => new ForkingMachine();
      await world.run(node.start());
      await world.run(node.host.join(CHILD, MEMBERS[i]!.id));
    }
    await world.create(world.nodes);
    await world.put(['inherited=yes', 'side=source']);
    return [world, world.nodes[0]!, world.nodes[1]!, world.nodes[2]!];
  }

  fork(): Promise<void> {
    return this.put([`fork=${this.leader!.replica.lastIndex + 1}`]);
  }

  endFork(): Promise<void> {
    return this.put(['fork=']);
  }

  async pass(durationMs: number): Promise<void> {
    await this.scheduler.runWhile(() => true, this.scheduler.nowMs + durationMs);
  }

  /** Makes the source's stopped replicas need a snapshot. */
  async compactSource(): Promise<void> {
    await this.put(['filler=1']);
    await this.pass(3_000);
    for (const node of this.running) await this.run(node.replica.compactLog());
  }

  /** Writes the register `own` of the child, and checks that it reaches `nodes` on top of the forked state. */
  async writeChild(value: string, nodes = this.running): Promise<void> {
    const leader = () => nodes.map(child).find((replica) => replica.isReadyLeader);
    await this.until(() => leader() !== undefined);
    leader()!.propose(Buffer.from(`own=${value}`), { applied() {}, rejected() {}, unknown() {} });
    await this.until(() => nodes.every((node) => !child(node).stopped && childValue(node, 'own') === value));
    for (const node of nodes) {
      expect([childValue(node, 'inherited'), childValue(node, 'side')]).toEqual(['yes', 'child']);
      expect(child(node).conf.voters).toEqual(MEMBERS);
    }
  }
}
