/** Gathers the rows requested during one turn into few `getMany` calls, and bounds the rows in flight. */
import type { StateEngine } from '../../ports.ts';

/** The engine reads the rows of one call serially, so a slow disk needs several calls at once. */
const ROWS_PER_CALL = 32;
const WINDOW_ROWS = 128;
/** The bytes to load at once. Sizes are unknown in advance, so the largest row of the last call is the estimate. */
const WINDOW_BYTES = 8 * 1024 * 1024;

export interface LoadListener<Row> {
  /** Returns true if nobody needs the row any more, and then ends its load. */
  dropIfUnwanted?(row: Row): boolean;
  loaded(row: Row, value: Buffer | null): void;
  failed(row: Row, error: unknown): void;
}

export class LoadQueue<Row extends { readonly key: Uint8Array }> {
  readonly #engine: Pick<StateEngine, 'getMany'>;
  readonly #listener: LoadListener<Row>;
  readonly #queued: Row[] = [];
  #inFlight = 0;
  readonly #maxRows: number;
  #window: number;

  constructor(engine: Pick<StateEngine, 'getMany'>, listener: LoadListener<Row>, maxRows = WINDOW_ROWS) {
    this.#maxRows = maxRows;
    this.#window = Math.min(maxRows, ROWS_PER_CALL);
    this.#engine = engine;
    this.#listener = listener;
  }

  add(row: Row): void {
    if (this.#queued.push(row) === 1) void Promise.resolve().then(() => this.#dispatch());
  }

  #dispatch(): void {
    while (this.#queued.length > 0 && this.#inFlight < this.#window) {
      const rows = this.#queued
        .splice(0, Math.min(ROWS_PER_CALL, this.#window))
        .filter((row) => !this.#listener.dropIfUnwanted?.(row));
      if (rows.length === 0) continue;
      this.#inFlight += rows.length;
      void this.#load(rows);
    }
  }

  async #load(rows: readonly Row[]): Promise<void> {
    try {
      const values = await this.#engine.getMany(rows.map(({ key }) => key));
      let largestBytes = 0;
      for (let i = 0; i < rows.length; i++) {
        largestBytes = Math.max(largestBytes, values[i]?.length ?? 0);
        this.#listener.loaded(rows[i]!, values[i] ?? null);
      }
      this.#window = Math.min(this.#maxRows, 2 * this.#window, Math.ceil(WINDOW_BYTES / largestBytes));
    } catch (error) {
      for (const row of rows) this.#listener.failed(row, error);
    }
    this.#inFlight -= rows.length;
    this.#dispatch();
  }
}
