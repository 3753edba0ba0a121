/**
 * Counts this node's key reads and writes of the last `RATE_WINDOW_S` seconds, for display. The balancer's decayed rates
 * take minutes to follow a change of load, and would contradict the throughput chart meanwhile.
 */
import type { Clock } from '../../../raft/index.ts';
import { SLOT_COUNT } from '../../../shardctrl/index.ts';
import { RATE_WINDOW_S } from '../../api/limits/cluster-limits.ts';
import { type HeavyKeys, type KeyMeasure, LoadRates, type SlotCounts } from './load-rates.ts';
import { SpaceSaving } from './space-saving.ts';

/** Per second. With 1 KiB keys the window's sketches take about 700 KiB for each measure. */
const SKETCH_CAPACITY = 64;
/** Counts are kept in cells: the reads of all slots, then their writes. */
const CELLS = 2 * SLOT_COUNT;

interface Second {
  readonly startMs: number;
  /** Null while there has been no request. */
  counts: Uint32Array | null;
  readonly sketches: Readonly<Record<KeyMeasure, SpaceSaving>>;
}

export class RecentLoad extends LoadRates {
  /** Key operations since the node started. */
  readonly totals = { reads: 0, writes: 0 };
  readonly #clock: Clock;
  readonly #sampleInterval: number;
  /** Oldest first. The last is the one in progress. */
  readonly #seconds: Second[] = [];
  #current: Second;
  /** The sum of the seconds' counts. */
  readonly #counts = new Uint32Array(CELLS);

  /** @param sampleInterval the number of requests that a sampled key stands for */
  constructor(clock: Clock, sampleInterval: number) {
    super();
    this.#clock = clock;
    this.#sampleInterval = sampleInterval;
    this.#current = this.#beginSecond();
  }

  countRead(slot: number): void {
    this.totals.reads++;
    this.#count(slot);
  }

  countWrite(slot: number): void {
    this.totals.writes++;
    this.#count(SLOT_COUNT + slot);
  }

  #count(cell: number): void {
    this.#current.counts ??= new Uint32Array(CELLS);
    this.#current.counts[cell]!++;
    this.#counts[cell]!++;
  }

  /** @param key the key's bytes as Latin-1 */
  sampleKey(key: string): void {
    this.#current.sketches.requests.add(key, this.#sampleInterval);
  }

  /** @param key the key's bytes as Latin-1 */
  countWait(key: string): void {
    this.#current.sketches.waits.add(key, 1);
  }

  /** Call once a second. */
  advance(): void {
    this.#current = this.#beginSecond();
    // The window includes the second in progress. Half a second of slack allows for a late timer.
    while (this.#current.startMs - this.#seconds[0]!.startMs > RATE_WINDOW_S * 1_000 - 500) {
      const { counts } = this.#seconds.shift()!;
      if (counts !== null) for (let cell = 0; cell < CELLS; cell++) this.#counts[cell]! -= counts[cell]!;
    }
  }

  #beginSecond(): Second {
    const sketches = { requests: new SpaceSaving(SKETCH_CAPACITY), waits: new SpaceSaving(SKETCH_CAPACITY) };
    const second = { startMs: this.#clock.monotonicMs(), counts: null, sketches };
    this.#seconds.push(second);
    return second;
  }

  /** The time that the counts cover, which is shorter on a node that has just started. */
  #coveredS(): number {
    return Math.max(1, (this.#clock.monotonicMs() - this.#seconds[0]!.startMs) / 1_000);
  }

  protected slotCounts(): SlotCounts {
    const coveredS = this.#coveredS();
    return { reads: this.#counts, writes: this.#counts.subarray(SLOT_COUNT), rateOf: (count) => count / coveredS };
  }

  /** A key missing from a second's sketch may have had up to that sketch's floor, which adds to its error. */
  keys(measure: KeyMeasure = 'requests'): HeavyKeys {
    const sketches = this.#seconds.map((second) => second.sketches[measure]);
    const coveredS = this.#coveredS();
    const floors = sketches.reduce((sum, { floor }) => sum + floor, 0);
    const sums = new Map<string, { count: number; error: number }>();
    for (const sketch of sketches) {
      for (const { key, count, error } of sketch.entries()) {
        const sum = sums.get(key) ?? { count: 0, error: floors };
        sums.set(key, { count: sum.count + count, error: sum.error + error - sketch.floor });
      }
    }
    const keys = [...sums].map(([key, { count, error }]) => ({
      key: Buffer.from(key, 'latin1'),
      rate: count / coveredS,
      excess: error / coveredS,
      deviation: measure === 'waits' ? 0 : Math.sqrt((this.#sampleInterval - 1) * count) / coveredS,
    }));
    return { keys, floor: floors / coveredS };
  }
}
