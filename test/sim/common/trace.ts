/** The event log of a run, identical for the same seed. Keeps a digest and either the last lines or all of them. */
import { createHash } from 'node:crypto';
import type { SimScheduler } from '../../support/clock.ts';

const TAIL_LINES = 200;
export const CHECKOUT = process.cwd();

export class Trace {
  readonly #scheduler: SimScheduler;
  readonly #hash = createHash('sha256');
  readonly #lines: string[] = [];
  readonly #keepAll: boolean;
  count = 0;

  constructor(scheduler: SimScheduler, keepAll: boolean) {
    this.#scheduler = scheduler;
    this.#keepAll = keepAll;
  }

  /** Appends a line. Throws if it contains a local path, which would make the digest machine-specific. */
  add(who: string, what: string): void {
    if (what.includes(CHECKOUT)) throw new Error(`trace line contains the checkout path: ${what}`);
    const line = `${this.#scheduler.nowMs.toFixed(3)} ${who} ${what}`;
    this.count++;
    this.#hash.update(`${line}\n`);
    this.#lines.push(line);
    if (!this.#keepAll && this.#lines.length > 2 * TAIL_LINES) this.#lines.splice(0, TAIL_LINES);
  }

  get lines(): readonly string[] {
    return this.#lines;
  }

  /** Finalizes the trace and returns its SHA-256. */
  digest(): string {
    return this.#hash.digest('hex');
  }
}
