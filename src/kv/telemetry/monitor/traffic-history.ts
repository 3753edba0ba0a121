/**
 * Keeps the recent traffic of each node in fixed intervals. These are numbered by Unix time, so that those of
 * different nodes line up. A peer's intervals stay after it fails, or past traffic would seem to have been lower.
 */
import type { Clock, NodeId, Timer } from '../../../raft/index.ts';
import type { StatsView } from '../../api/index.ts';
import { STATS_KEPT_S } from '../../api/limits/cluster-limits.ts';
import { addTraffic, NO_TRAFFIC, ratesOf, type Traffic } from './traffic.ts';

export const INTERVAL_MS = 2_000;

const intervalsIn = (seconds: number): number => Math.ceil((seconds * 1_000) / INTERVAL_MS);

interface TrafficHistoryOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  /** The cluster's Unix time. */
  readonly nowMs: () => number;
  /** This node's traffic since it started. */
  readonly total: () => Traffic;
}

export class TrafficHistory {
  readonly #options: TrafficHistoryOptions;
  readonly #intervals = new Map<number, Map<NodeId, Traffic>>();
  /** The interval in progress, and the total at which it was last updated. */
  #current = 0;
  #counted = NO_TRAFFIC;
  #timer: Timer | null = null;

  constructor(options: TrafficHistoryOptions) {
    this.#options = options;
  }

  start(): void {
    const { clock, nowMs } = this.#options;
    const delayMs = INTERVAL_MS - (nowMs() % INTERVAL_MS);
    this.#update();
    this.#timer = clock.after(delayMs, () => this.start());
  }

  close(): void {
    this.#timer?.cancel();
  }

  /** Returns the first interval and the number of the complete intervals that cover the last `seconds`. */
  window(seconds: number): { readonly first: number; readonly length: number } {
    this.#update();
    const length = intervalsIn(seconds);
    return { first: this.#current - length, length };
  }

  /** Returns this node's traffic from interval `first` on. */
  local(first: number): [interval: number, traffic: Traffic][] {
    this.#update();
    return [...this.#intervals].flatMap(([interval, byNode]): [number, Traffic][] => {
      const traffic = byNode.get(this.#options.self);
      return interval < first || traffic === undefined ? [] : [[interval, traffic]];
    });
  }

  set(node: NodeId, interval: number, traffic: Traffic): void {
    this.#intervals.getOrInsert(interval, new Map()).set(node, traffic);
  }

  /** Sums an interval over all nodes. */
  sample(interval: number): StatsView['samples'][number] {
    const total = [...(this.#intervals.get(interval)?.values() ?? [])].reduce((a, b) => addTraffic(a, b), NO_TRAFFIC);
    return { time: new Date((interval + 1) * INTERVAL_MS).toISOString(), ...ratesOf(total, INTERVAL_MS / 1_000) };
  }

  #update(): void {
    const { self, nowMs } = this.#options;
    const total = this.#options.total();
    const before = this.#intervals.get(this.#current)?.get(self) ?? NO_TRAFFIC;
    this.set(self, this.#current, addTraffic(before, addTraffic(total, this.#counted, -1)));
    this.#counted = total;
    this.#current = Math.floor(nowMs() / INTERVAL_MS);
    for (const interval of this.#intervals.keys()) {
      const age = this.#current - interval;
      // The clock may have been set back. The extra interval is for a request that is still waiting for peers.
      if (age < 0 || age > intervalsIn(STATS_KEPT_S) + 1) this.#intervals.delete(interval);
    }
  }
}
