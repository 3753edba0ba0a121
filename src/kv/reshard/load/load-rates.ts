/** The request rates that a node measures, over whichever time. */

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

export interface LoadRates {
  /** Rates of the slots with any load, ascending by slot. */
  slots(): readonly SlotRate[];
  /** The most requested keys, unordered. */
  keys(): HeavyKeys;
}
