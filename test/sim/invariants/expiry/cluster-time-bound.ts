/**
 * No node's clock decides alone: what shards call the time, by which keys expire, runs ahead of true time no further than two nodes'
 * clocks have ever done, but for the distance that leaders may keep from the median (F13, F64).
 */
import { KvStateMachine } from '../../../../src/kv/store/index.js';
import { type ClusterState, type Invariant, nameOf } from '../invariant.js';

/** 500 ms from the median, and what half a round trip of at most 500 ms hides. */
const DISTANCE_MS = 750;

export interface AgreedTimeOptions {
  /** Since 1970. */
  readonly trueMs: () => number;
  /** Of each node, always in the same order; null while it is down. */
  readonly clocksMs: () => readonly (number | null)[];
  /** How far clocks that run at different rates may have parted since leaders heard of them. */
  readonly driftMs: () => number;
}

export class AgreedTime implements Invariant {
  readonly name = 'no clock decides alone';
  readonly #options: AgreedTimeOptions;
  /** The most that each clock has been ahead. Not at the same time: what a node has said counts for a while. */
  #leadsMs: readonly number[] = [];

  constructor(options: AgreedTimeOptions) {
    this.#options = options;
  }

  /** A clock may be ahead, tell the others, and be set back, all while nothing is written. */
  look(): void {
    const { clocksMs, trueMs } = this.#options;
    const nowMs = trueMs();
    this.#leadsMs = clocksMs().map((clockMs, i) => Math.max(this.#leadsMs[i] ?? 0, (clockMs ?? nowMs) - nowMs));
  }

  check({ changed }: ClusterState): string | null {
    const { driftMs, trueMs } = this.#options;
    const nowMs = trueMs();
    this.look();
    const [, aheadMs = 0] = [...this.#leadsMs].sort((a, b) => b - a);
    const mostMs = nowMs + aheadMs + DISTANCE_MS + driftMs();
    for (const { node, group, replica } of changed) {
      const { machine } = replica;
      if (machine instanceof KvStateMachine && machine.clockMs > mostMs)
        return `${nameOf(group)} on ${node} is ${machine.clockMs - nowMs} ms ahead, two clocks never more than ${aheadMs.toFixed(0)} ms`;
    }
    return null;
  }
}
