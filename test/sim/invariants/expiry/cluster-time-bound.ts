/**
 * Checks that one fast clock cannot expire keys early. A shard's time may be no further ahead than the second fastest
 * clock has ever been, plus the distance that a leader may keep from the median.
 */
import { KvStateMachine } from '../../../../src/kv/storage/store/index.js';
import { type ClusterState, groupName, type Invariant } from '../invariant.js';

/** 500 ms from the median, plus half of a round trip of up to 500 ms. */
const DISTANCE_MS = 750;

export interface ClusterTimeBoundOptions {
  /** True Unix time. */
  readonly trueMs: () => number;
  /** Each node's wall clock, in a fixed order; null while it is down. */
  readonly clocksMs: () => readonly (number | null)[];
  /** How far differing clock rates may have moved the clocks apart. */
  readonly driftMs: () => number;
}

export class ClusterTimeBound implements Invariant {
  readonly name = 'cluster time bound';
  readonly #options: ClusterTimeBoundOptions;
  /** The most that each clock has ever been ahead. Past values count because peers keep a sample for a while. */
  #leadsMs: readonly number[] = [];

  constructor(options: ClusterTimeBoundOptions) {
    this.#options = options;
  }

  /** Samples the clocks even while no replica changes, since a clock may jump ahead and back in that time. */
  sample(): void {
    const { clocksMs, trueMs } = this.#options;
    const nowMs = trueMs();
    this.#leadsMs = clocksMs().map((clockMs, i) => Math.max(this.#leadsMs[i] ?? 0, (clockMs ?? nowMs) - nowMs));
  }

  check({ changed }: ClusterState): string | null {
    const { driftMs, trueMs } = this.#options;
    const nowMs = trueMs();
    this.sample();
    const [, aheadMs = 0] = [...this.#leadsMs].sort((a, b) => b - a);
    const maxMs = nowMs + aheadMs + DISTANCE_MS + driftMs();
    for (const { node, group, replica } of changed) {
      const { machine } = replica;
      if (machine instanceof KvStateMachine && machine.clockMs > maxMs)
        return (
          `${groupName(group)} on ${node} is ${machine.clockMs - nowMs} ms ahead; ` +
          `second fastest clock: ${aheadMs} ms`
        );
    }
    return null;
  }
}
