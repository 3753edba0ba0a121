/**
 * Switches automatic plans, rebuilding and verification off in the recovery phase, to make the cluster quiescent.
 * An earlier request that enables them may still be in flight, so this repeats until all of those have timed out.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';

export interface DisableAutomationOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
}

const TIMEOUT_MS = 3_000;
const RETRY_MS = 500;
/** Longer than the timeout of any nemesis request. */
const IN_FLIGHT_MS = 6_000;

export class DisableAutomation {
  readonly #options: DisableAutomationOptions;
  #begunMs = 0;
  #finished = false;

  constructor(options: DisableAutomationOptions) {
    this.#options = options;
  }

  get finished(): boolean {
    return this.#finished;
  }

  begin(): void {
    this.#begunMs = this.#options.scheduler.nowMs;
    this.#repeat();
  }

  #repeat(): void {
    if (this.#finished) return;
    this.#request();
    this.#options.scheduler.after(RETRY_MS, () => this.#repeat());
  }

  #request(): void {
    const { nodes, random, scheduler, trace } = this.#options;
    const node = random.pick(nodes);
    const admin = node.node?.admin;
    if (admin === undefined) return;
    const sentMs = scheduler.nowMs;
    const send = async (): Promise<void> => {
      const balance = await admin.setBalance({ auto: false }, TIMEOUT_MS);
      const rebuilds = await admin.changeSettings(
        { rebuild_after: null, auto_split_bytes: null, verify_every: null },
        TIMEOUT_MS,
      );
      if (!balance.ok || !rebuilds.ok || sentMs < this.#begunMs + IN_FLIGHT_MS || this.#finished) return;
      this.#finished = true;
      trace.add('nemesis', 'automatic balancing and rebuilding disabled');
    };
    node.clock?.run(() => void send());
  }
}
