/**
 * Measures how long a node's disk operations wait without progress. A disk that hangs reports no error, so this is the
 * only way to notice it.
 *
 * Time advances only through `advance`. A process pause, a host suspend or a clock jump therefore adds no waiting time.
 */
import type { LogStorage, StateEngines } from '../ports.ts';

/** `log` is a synced write. `state` is an operation that may have to wait for the engines' background work. */
type DiskOperation = 'log' | 'state';

/** An operation that completes after this long was held up by a backlog, which is evidently moving. */
const BACKLOG_MS = 1_000;

interface Waiting {
  /** Oldest first. */
  readonly operations: Set<{ readonly startedMs: number }>;
  progressMs: number;
}

export class DiskMonitor {
  readonly #log: Pick<LogStorage, 'full'>;
  readonly #engines: Pick<StateEngines, 'activity' | 'full'>;
  readonly #waiting: Readonly<Record<DiskOperation, Waiting>> = {
    log: { operations: new Set(), progressMs: 0 },
    state: { operations: new Set(), progressMs: 0 },
  };
  #nowMs = 0;
  #activity: number | null = null;
  #isPolling = false;

  constructor(log: Pick<LogStorage, 'full'>, engines: Pick<StateEngines, 'activity' | 'full'>) {
    this.#log = log;
    this.#engines = engines;
  }

  /** Counts the operation as waiting until it settles, and returns it. */
  track<T>(kind: DiskOperation, operation: Promise<T>): Promise<T> {
    const waiting = this.#waiting[kind];
    const entry = { startedMs: this.#nowMs };
    const done = (): void => {
      waiting.operations.delete(entry);
      if (this.#nowMs - entry.startedMs >= BACKLOG_MS) waiting.progressMs = this.#nowMs;
    };
    waiting.operations.add(entry);
    operation.then(done, done);
    return operation;
  }

  /** Call periodically with the length of the period. */
  advance(periodMs: number): void {
    this.#nowMs += periodMs;
    // Writes that wait for free space are not a stall, and a restart would not help them.
    if (this.#log.full) this.#waiting.log.progressMs = this.#nowMs;
    if (this.#engines.full) this.#waiting.state.progressMs = this.#nowMs;
    if (this.waitMs('state') >= BACKLOG_MS) this.#pollActivity();
  }

  /** How long the oldest operation of this kind has waited since the last progress. 0 if none is waiting. */
  waitMs(kind: DiskOperation): number {
    const { operations, progressMs } = this.#waiting[kind];
    for (const { startedMs } of operations) return this.#nowMs - Math.max(startedMs, progressMs);
    return 0;
  }

  /** Under heavy load, an engine makes a write wait for compactions. That is no stall while they advance. */
  #pollActivity(): void {
    if (this.#isPolling || this.#engines.activity === undefined) return;
    this.#isPolling = true;
    void this.#engines.activity().then((activity) => {
      if (activity !== this.#activity) this.#waiting.state.progressMs = this.#nowMs;
      this.#activity = activity;
      this.#isPolling = false;
    });
  }
}
