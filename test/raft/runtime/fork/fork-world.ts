/** A world whose group forks at the command `fork=now`. */
import { expect } from 'vitest';
import type { Entry, Fork, Replica } from '../../../../src/raft/index.ts';
import { ChainMachine, registerKey } from '../chain-machine.ts';
import { World, type WorldNode } from '../world.ts';

export const CHILD = 8;

/** The ids differ from the source's, so that an inherited configuration is noticed. */
const MEMBERS = [1, 2, 3].map((i) => ({ id: 10 + i, node: `n${i}` }));

const prepare: Fork['prepare'] = async (_, rows) => rows.put(registerKey('side'), Buffer.from('child'));

class ForkingMachine extends ChainMachine {
  #fork: Fork | null = null;

  override apply(entry: Entry): ReturnType<ChainMachine['apply']> {
    const forks = `${Buffer.from(entry.data)}` === 'fork=now';
    this.#fork = forks ? { group: CHILD, index: entry.index, members: MEMBERS, prepare } : null;
    return super.apply(entry);
  }

  takeFork(): Fork | null {
    return this.#fork;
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

  /** The entry after the fork is committed together with it, and must not reach the child. */
  fork(): Promise<void> {
    return this.put(['fork=now', 'inherited=too late']);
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
