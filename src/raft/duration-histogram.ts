/** A histogram of durations that is cheap enough to record every request: it neither samples nor allocates. */

/** Inclusive upper bounds. One more bucket holds longer durations. */
export const DURATION_BOUNDS_MS: readonly number[] = [
  0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000,
];

const SUM_CELL = DURATION_BOUNDS_MS.length + 1;

export class DurationHistogram {
  static readonly BYTES = (SUM_CELL + 1) * Float64Array.BYTES_PER_ELEMENT;
  readonly #cells: Float64Array;

  /** With shared memory, one thread can record and another can read. */
  constructor(memory: ArrayBufferLike = new ArrayBuffer(DurationHistogram.BYTES), offset = 0) {
    this.#cells = new Float64Array(memory, offset, SUM_CELL + 1);
  }

  record(durationMs: number): void {
    let bucket = 0;
    while (bucket < DURATION_BOUNDS_MS.length && durationMs > DURATION_BOUNDS_MS[bucket]!) bucket++;
    this.#cells[bucket]!++;
    this.#cells[SUM_CELL]! += durationMs;
  }

  get sumMs(): number {
    return this.#cells[SUM_CELL]!;
  }

  /** Returns the count of each bucket, not cumulative. */
  counts(): number[] {
    return [...this.#cells.subarray(0, SUM_CELL)];
  }
}
