/**
 * Adapts the clients' think time to the machine. Saturated nodes restart and move data so slowly that a run would fit in
 * few faults, and would report the machine instead of the store.
 *
 * The harness sends every request and carries the nodes' traffic, so its event loop is a measure of the whole load. The
 * loop also counts as busy while it waits for a core. An existing cluster may be weaker than this machine and has other
 * clients, so there the load starts low, and rises only while the cluster responds quickly.
 */
import { setMaxListeners } from 'node:events';
import type { SeededRandom } from '../../../seeded-random.ts';
import { sleep } from '../support/sleep.ts';

const TARGET_UTILIZATION = 0.4;
const MAX_LATENCY_MS = 100;
/** The bounds and the first value of the mean think time. */
const THINK_MS = {
  local: { min: 100, initial: 600, max: 3_000 },
  existing: { min: 100, initial: 1_500, max: 1_500 },
} as const;
const SLOW_DOWN = 1.25;
/** Smaller, because the loop is also idle during an outage, and the clients must not rush the recovery that follows. */
const SPEED_UP = 1.08;

/** Keeps a client whose requests fail at once from filling the history. */
const RUSH_THINK_MS = 25;

function newWake(): AbortController {
  const wake = new AbortController();
  setMaxListeners(0, wake.signal);
  return wake;
}

export class Pace {
  readonly #cluster: keyof typeof THINK_MS;
  #meanMs: number;
  #rushEndMs = 0;
  #wake = newWake();
  #last = performance.eventLoopUtilization();

  constructor(cluster: keyof typeof THINK_MS) {
    this.#cluster = cluster;
    this.#meanMs = THINK_MS[cluster].initial;
  }

  /**
   * Call about once a second.
   * @param latencyMs the median duration of the latest probes
   */
  adjust(latencyMs: number): void {
    const { utilization } = performance.eventLoopUtilization(this.#last);
    this.#last = performance.eventLoopUtilization();
    const isOverloaded =
      utilization > TARGET_UTILIZATION || (this.#cluster === 'existing' && latencyMs > MAX_LATENCY_MS);
    const { min, max } = THINK_MS[this.#cluster];
    this.#meanMs = Math.min(max, Math.max(min, isOverloaded ? this.#meanMs * SLOW_DOWN : this.#meanMs / SPEED_UP));
  }

  /** Ends the clients' pauses, and lets them send with hardly any pause for a while. */
  rush(durationMs: number): void {
    this.#rushEndMs = Math.max(this.#rushEndMs, performance.now() + durationMs);
    this.#wake.abort();
    this.#wake = newWake();
  }

  /** Waits for a client's next step. */
  think(random: SeededRandom): Promise<void> {
    const meanMs = performance.now() < this.#rushEndMs ? RUSH_THINK_MS : this.#meanMs;
    return sleep(random.between(0, 2 * meanMs), this.#wake.signal);
  }
}
