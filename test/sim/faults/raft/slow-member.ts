/** Slows one node at a time, for long enough that it gives up its leaderships amid the other faults. */

import { RESOURCES } from '../../../../src/kv/cluster/peers/delay-meter.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimNetwork } from '../../../support/network.ts';
import { slowMachine } from '../../../support/slow-machine.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';

interface SlowMemberOptions {
  readonly network: SimNetwork;
  readonly random: SeededRandom;
  readonly trace: Trace;
}

export class SlowMember {
  readonly #options: SlowMemberOptions;
  #undo: (() => void) | null = null;

  constructor(options: SlowMemberOptions) {
    this.#options = options;
  }

  begin(node: SimNode): void {
    const { network, random, trace } = this.#options;
    if (this.#undo !== null || !node.up) return;
    const [resource, delayMs] = [random.pick(RESOURCES), random.int(150, 400)];
    trace.add('nemesis', `slowing ${node.id}: ${resource}, ${delayMs} ms`);
    this.#undo = slowMachine(network, node, resource, delayMs);
    network.scheduler.after(random.between(5_000, 20_000), () => this.end());
  }

  end(): void {
    this.#undo?.();
    this.#undo = null;
  }
}
