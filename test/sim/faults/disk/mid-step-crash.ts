/**
 * The `mid_step_crash` fault: kills a process in the middle of an event. Most work takes no simulated time, so a timed
 * crash can never fall between two awaits or two disk writes. These crashes are placed by counting events, promise
 * continuations or disk operations instead. They often hit startup, several times in a row.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { CrashPoint, SimNode } from '../../cluster/sim-node.ts';

export interface MidStepCrashOptions {
  readonly scheduler: SimScheduler;
  readonly random: SeededRandom;
  readonly nodes: readonly SimNode[];
  /** Starts a node that is down. */
  readonly restart: (node: SimNode) => void;
}

/** Limit on consecutive crashes during startup, so that the node eventually returns. */
const MAX_STARTS = 3;

export class MidStepCrash {
  readonly #options: MidStepCrashOptions;
  readonly #random: SeededRandom;
  #active = true;

  constructor(options: MidStepCrashOptions) {
    this.#options = options;
    this.#random = options.random;
  }

  /** Schedules a mid-step crash, or crashes the node now so that the mid-step crash can hit its startup. */
  inject(node: SimNode): void {
    if (!node.up || this.#random.chance(0.7)) {
      node.crashAt(this.#crashPoint(node, MAX_STARTS));
      return;
    }
    node.crash(this.#random.chance(0.5) ? 'kill' : 'power-cut');
    this.#restartAndMaybeCrash(node, MAX_STARTS);
  }

  #crashPoint(node: SimNode, starts: number): CrashPoint {
    const random = this.#random;
    const unit = random.pick(['steps', 'steps', 'changes', 'segments'] as const);
    return {
      unit,
      // Startup takes dozens of events, a busy second hundreds, and a segment roll about ten disk operations.
      after: random.int(0, unit === 'segments' ? 10 : random.pick([3, 30, 300])),
      continuations: random.chance(0.3) ? null : random.int(0, random.pick([0, 3, 15])),
      kind: random.chance(0.4) ? 'kill' : 'power-cut',
      died: () => this.#restartAndMaybeCrash(node, starts),
    };
  }

  #restartAndMaybeCrash(node: SimNode, starts: number): void {
    const { restart, scheduler } = this.#options;
    const again = starts > 0 && this.#random.chance(0.5);
    scheduler.after(this.#random.between(1, this.#random.pick([5, 500, 5_000])), () => {
      if (again && !node.up && this.#active) node.crashAt(this.#crashPoint(node, starts - 1));
      restart(node);
    });
  }

  /** Cancels all scheduled crashes. */
  end(): void {
    this.#active = false;
    for (const node of this.#options.nodes) node.crashAt(null);
  }
}
