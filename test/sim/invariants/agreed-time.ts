/**
 * No node's clock decides alone: what shards call the time, by which keys expire, runs ahead of true time no further than two nodes'
 * clocks have ever done, but for the distance that leaders may keep from the median (F13, F64).
 */
import { KvStateMachine } from '../../../src/kv/store/index.js';
import { type ClusterState, type Invariant, nameOf } from './invariant.js';

/** 500 ms from the median, and what half a round trip of at most 500 ms hides. */
const DISTANCE_MS = 750;

export interface AgreedTimeOptions {
  /** Since 1970. */
  readonly true_ms: () => number;
  /** Of each node, always in the same order; null while it is down. */
  readonly clocks_ms: () => readonly (number | null)[];
  /** How far clocks that run at different rates may have parted since leaders heard of them. */
  readonly drift_ms: () => number;
}

export class AgreedTime implements Invariant {
  readonly name = 'no clock decides alone';
  readonly #options: AgreedTimeOptions;
  /** The most that each clock has been ahead. Not at the same time: what a node has said counts for a while. */
  #leads_ms: readonly number[] = [];

  constructor(options: AgreedTimeOptions) {
    this.#options = options;
  }

  /** A clock may be ahead, tell the others, and be set back, all while nothing is written. */
  look(): void {
    const { clocks_ms, true_ms } = this.#options;
    const now_ms = true_ms();
    this.#leads_ms = clocks_ms().map((clock_ms, i) => Math.max(this.#leads_ms[i] ?? 0, (clock_ms ?? now_ms) - now_ms));
  }

  check({ changed }: ClusterState): string | null {
    const { drift_ms, true_ms } = this.#options;
    const now_ms = true_ms();
    this.look();
    const [, ahead_ms = 0] = [...this.#leads_ms].sort((a, b) => b - a);
    const most_ms = now_ms + ahead_ms + DISTANCE_MS + drift_ms();
    for (const { node, group, replica } of changed) {
      const { machine } = replica;
      if (machine instanceof KvStateMachine && machine.clock_ms > most_ms)
        return `${nameOf(group)} on ${node} is ${machine.clock_ms - now_ms} ms ahead, two clocks never more than ${ahead_ms.toFixed(0)} ms`;
    }
    return null;
  }
}
