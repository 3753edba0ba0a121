/** The request rates that a node measures, over whichever time. */
import { SLOT_COUNT, type SlotRanges } from '../../../shardctrl/index.ts';

/** Rates below about one request per 15 minutes are not reported. */
const MIN_RATE = 0.001;

export interface SlotRate {
  readonly slot: number;
  /** Requests per second. */
  readonly reads: number;
  readonly writes: number;
}

/** All numbers are in requests per second. */
export interface KeyRate {
  readonly key: Buffer;
  readonly rate: number;
  /** Upper bound on the sketch's overestimate. */
  readonly excess: number;
  /** Standard deviation due to sampling. */
  readonly deviation: number;
}

export interface HeavyKeys {
  readonly keys: readonly KeyRate[];
  /** Upper bound on the rate of any unlisted key, in requests per second. */
  readonly floor: number;
}

/** What is counted per key: a sample of its requests, or every wait for its lock. */
export type KeyMeasure = 'requests' | 'waits';

/** Request counts, indexed by slot. */
export interface SlotCounts {
  readonly reads: ArrayLike<number>;
  readonly writes: ArrayLike<number>;
  /** Converts a count to requests per second. */
  readonly rateOf: (count: number) => number;
}

export abstract class LoadRates {
  /** The keys with the highest rates, unordered. The default measure is `requests`. */
  abstract keys(measure?: KeyMeasure): HeavyKeys;
  protected abstract slotCounts(): SlotCounts;

  /** Returns the rates of the slots with any load, ascending by slot. */
  slots(): SlotRate[] {
    const counts = this.slotCounts();
    const rates: SlotRate[] = [];
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const reads = counts.rateOf(counts.reads[slot]!);
      const writes = counts.rateOf(counts.writes[slot]!);
      if (reads + writes >= MIN_RATE) rates.push({ slot, reads, writes });
    }
    return rates;
  }

  /** Returns the total requests per second over the given slots. */
  sum(ranges: SlotRanges): Omit<SlotRate, 'slot'> {
    const counts = this.slotCounts();
    let reads = 0;
    let writes = 0;
    for (const [first, last] of ranges) {
      for (let slot = first; slot <= last; slot++) {
        reads += counts.reads[slot]!;
        writes += counts.writes[slot]!;
      }
    }
    return { reads: counts.rateOf(reads), writes: counts.rateOf(writes) };
  }
}
