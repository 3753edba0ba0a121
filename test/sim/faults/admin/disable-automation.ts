/**
 * Switches automatic balancing and rebuilding off in the recovery phase, so that the cluster becomes quiescent. An
 * earlier request that enables them may still be in flight, so this repeats until all of those have timed out.
 */
import type { SimScheduler } from '../../../support/clock.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';

export interface SwitchOffOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SimRandom;
  readonly trace: Trace;
}

const TIMEOUT_MS = 3_000;
const AGAIN_MS = 500;
/** Longer than the timeout of any nemesis request. */
const PATIENCE_MS = 6_000;

export class SwitchOff {
  readonly #options: SwitchOffOptions;
  #begunMs = 0;
  #over = false;

  constructor(options: SwitchOffOptions) {
    this.#options = options;
  }

  get over(): boolean {
    return this.#over;
  }

  begin(): void {
    this.#begunMs = this.#options.scheduler.nowMs;
    this.#again();
  }

  #again(): void {
    if (this.#over) return;
    this.#ask();
    this.#options.scheduler.after(AGAIN_MS, () => this.#again());
  }

  #ask(): void {
    const { nodes, random, scheduler, trace } = this.#options;
    const node = random.pick(nodes);
    const admin = node.node?.admin;
    if (admin === undefined) return;
    const askedMs = scheduler.nowMs;
    const ask = async (): Promise<void> => {
      const balance = await admin.setBalance({ auto: false }, TIMEOUT_MS);
      const rebuilds = await admin.changeSettings({ rebuild_after: null }, TIMEOUT_MS);
      if (!balance.ok || !rebuilds.ok || askedMs < this.#begunMs + PATIENCE_MS || this.#over) return;
      this.#over = true;
      trace.add('nemesis', 'automatic balancing and rebuilding disabled');
    };
    node.clock?.run(() => void ask());
  }
}
