/**
 * Adapts the clients' think time to the machine. Saturated nodes restart and move data so slowly that a run would fit in
 * few faults, and would report the machine instead of the store.
 *
 * The harness sends every request and carries the nodes' traffic, so its event loop is a measure of the whole load. The
 * loop also counts as busy while it waits for a core.
 */
import type { SimRandom } from '../support/random.js';

const TARGET_UTILIZATION = 0.4;
const THINK_MS = { min: 40, initial: 300, max: 1_000 } as const;
const SLOW_DOWN = 1.25;
/** Smaller, because the loop is also idle during an outage, and the clients must not rush the recovery that follows. */
const SPEED_UP = 1.08;

export class Pace {
  #meanMs: number = THINK_MS.initial;
  #last = performance.eventLoopUtilization();

  /** Call about once a second. */
  adjust(): void {
    const { utilization } = performance.eventLoopUtilization(this.#last);
    this.#last = performance.eventLoopUtilization();
    const nextMs = utilization > TARGET_UTILIZATION ? this.#meanMs * SLOW_DOWN : this.#meanMs / SPEED_UP;
    this.#meanMs = Math.min(THINK_MS.max, Math.max(THINK_MS.min, nextMs));
  }

  /** Returns how long a client waits before its next step. */
  thinkMs(random: SimRandom): number {
    return random.between(0, 2 * this.#meanMs);
  }
}
