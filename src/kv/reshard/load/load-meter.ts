/**
 * Measures this node's sustained read and write rates per slot, its most requested keys, and the keys whose locks
 * requests wait for. In memory only.
 *
 * Only requests executed by a local replica count, never forwarded ones, so the reports of all nodes add up to the
 * cluster's load.
 *
 * Counting is on the hot path, so it only adds to arrays, and reads no clock. It uses forward decay
 * (Cormode, Shkapenyuk, Srivastava and Xu, "Forward decay", ICDE 2009): the weight of a new request doubles every
 * half-life, and readers divide by the current weight. The weight is updated every second and reset every hour.
 *
 * Counting a key requires copying it, so keys are sampled into a sketch (`space-saving.ts`).
 */

import { type Clock, every, type Random, type Timer } from '../../../raft/index.ts';
import { LOAD_HALF_LIFE_MS, SLOT_COUNT } from '../../../shardctrl/index.ts';
import { isReserved } from '../../api/data/reserved-keys.ts';
import type { RequestCounter } from '../../cluster/executor/request-counter.ts';
import type { LockKey } from '../../storage/store/index.ts';
import { type HeavyKeys, type KeyMeasure, type KeyRate, LoadRates, type SlotCounts } from './load-rates.ts';
import { RecentLoad } from './recent-load.ts';
import { SpaceSaving } from './space-saving.ts';

export const HALF_LIFE_S = LOAD_HALF_LIFE_MS / 1_000;
/** With 1 KiB keys each sketch takes about 300 KiB. */
const SKETCH_CAPACITY = 256;
/** On average one request in this many has its key sampled. */
const SAMPLE_INTERVAL = 16;
const TICK_MS = 1_000;
/** The weight grows to 2^60 between rescales, well within the range of a double. */
const RESCALE_S = 60 * HALF_LIFE_S;

export class LoadMeter extends LoadRates implements RequestCounter {
  /** The same requests over a short window. */
  readonly recent: RecentLoad;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #reads = new Float64Array(SLOT_COUNT);
  readonly #writes = new Float64Array(SLOT_COUNT);
  readonly #sketches = { requests: new SpaceSaving(SKETCH_CAPACITY), waits: new SpaceSaving(SKETCH_CAPACITY) };
  readonly #startedMs: number;
  /** The time at which a request had weight 1. */
  #landmarkMs: number;
  #weight = 1;
  #untilNextSample = 1;
  #timer: Timer | null = null;

  constructor(clock: Clock, random: Random) {
    super();
    this.#clock = clock;
    this.#random = random;
    this.recent = new RecentLoad(clock, SAMPLE_INTERVAL);
    this.#startedMs = clock.monotonicMs();
    this.#landmarkMs = this.#startedMs;
  }

  start(): void {
    this.#timer = every(this.#clock, TICK_MS, () => this.#tick());
  }

  countRead(slot: number): boolean {
    this.#reads[slot]! += this.#weight;
    this.recent.countRead(slot);
    return this.#isSampled();
  }

  countWrite(slot: number): boolean {
    this.#writes[slot]! += this.#weight;
    this.recent.countWrite(slot);
    return this.#isSampled();
  }

  /** The interval is random because a fixed one would always pick the same key of a cyclic workload. */
  #isSampled(): boolean {
    if (--this.#untilNextSample > 0) return false;
    this.#untilNextSample = 1 + Math.floor(this.#random.next() * (2 * SAMPLE_INTERVAL - 1));
    return true;
  }

  sampleKey(key: Uint8Array): void {
    if (isReserved(key)) return;
    const text = Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1');
    this.#sketches.requests.add(text, SAMPLE_INTERVAL * this.#weight);
    this.recent.sampleKey(text);
  }

  /** Counts a request that has to wait for a key's lock. Waits are not sampled, because even a few add latency. */
  countWait({ key, name }: LockKey): void {
    if (isReserved(key)) return;
    this.#sketches.waits.add(name, this.#weight);
    this.recent.countWait(name);
  }

  #tick(): void {
    this.recent.advance();
    this.#weight = this.#weightNow();
    if (this.#weight > 2 ** (RESCALE_S / HALF_LIFE_S)) this.#rescale();
  }

  #weightNow(): number {
    return 2 ** ((this.#clock.monotonicMs() - this.#landmarkMs) / 1_000 / HALF_LIFE_S);
  }

  #rescale(): void {
    const factor = 1 / this.#weight;
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      this.#reads[slot]! *= factor;
      this.#writes[slot]! *= factor;
    }
    for (const sketch of Object.values(this.#sketches)) sketch.scale(factor);
    this.#landmarkMs = this.#clock.monotonicMs();
    this.#weight = 1;
  }

  /**
   * The effective length of the averaging window. It is shorter for a new meter, which would otherwise under-report for
   * minutes.
   */
  #windowSeconds(halfLifeSeconds: number): number {
    const ageSeconds = Math.max(TICK_MS, this.#clock.monotonicMs() - this.#startedMs) / 1_000;
    return (halfLifeSeconds / Math.LN2) * (1 - 2 ** (-ageSeconds / halfLifeSeconds));
  }

  /** The factor that converts a count to requests per second. */
  #scale(): number {
    return 1 / this.#weightNow() / this.#windowSeconds(HALF_LIFE_S);
  }

  protected slotCounts(): SlotCounts {
    const scale = this.#scale();
    return { reads: this.#reads, writes: this.#writes, rateOf: (count) => count * scale };
  }

  keys(measure: KeyMeasure = 'requests'): HeavyKeys {
    const sketch = this.#sketches[measure];
    const scale = this.#scale();
    const keys = sketch.entries().map(({ key, count, error }): KeyRate => {
      const rate = count * scale;
      const deviation = measure === 'waits' ? 0 : this.#deviation(rate);
      return { key: Buffer.from(key, 'latin1'), rate, excess: error * scale, deviation };
    });
    return { keys, floor: sketch.floor * scale };
  }

  #deviation(rate: number): number {
    return (
      Math.sqrt((SAMPLE_INTERVAL - 1) * rate * this.#windowSeconds(HALF_LIFE_S / 2)) / this.#windowSeconds(HALF_LIFE_S)
    );
  }

  close(): void {
    this.#timer?.cancel();
  }
}
