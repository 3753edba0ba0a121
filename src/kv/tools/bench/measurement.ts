/**
 * Sends requests at a fixed rate or at full speed, and measures them.
 *
 * At a fixed rate, the latency of a request counts from the time that it was due. If it counted from the time of
 * sending, a stall would show only in the few requests in flight, and not in all those that it delays ("coordinated
 * omission"). The due time follows from a request's number, so the backlog takes no memory.
 */
import { createHistogram } from 'node:perf_hooks';
import type { ClientClock, ClientTimer } from '../../client/index.ts';

export interface Schedule {
  /** Requests per second, or 0 for full speed. */
  readonly rate: number;
  /** Precedes the measured time, so that opening connections and compiling code do not count as latency. */
  readonly warmUpMs: number;
  readonly durationMs: number;
  /** The most requests in flight. */
  readonly concurrency: number;
}

export interface MeasurementPorts {
  readonly clock: Pick<ClientClock, 'monotonicMs' | 'after'>;
  /** Sends one request. A rejection counts as an error. */
  request(): Promise<void>;
  /** Returns the total time for which this process's event loop has been busy. */
  busyMs(): number;
  /** Receives the figures of about the last second. */
  onInterval(figures: Figures, elapsedMs: number): void;
}

export interface Figures {
  readonly durationMs: number;
  readonly succeeded: number;
  readonly errors: number;
  /** Requests that are due, but have not been sent. */
  readonly unsent: number;
  /** Latencies include failed requests, so that timeouts do not improve them. They are 0 if there was no request. */
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
  /** What limited the rate. Null if a fixed rate was reached with time to spare. */
  readonly bottleneck: 'bench' | 'cluster' | null;
  /** The total length of the intervals in which this process was the bottleneck. */
  readonly benchLimitedMs: number;
  readonly firstError: unknown;
}

const INTERVAL_MS = 1_000;
/** If the event loop is busier than this, responses wait for this process, which adds to their latency. */
const MAX_BUSY_SHARE = 0.9;
/** A timer that is later than this shows that the process was paused or got no CPU, which may not count as busy. */
const MAX_TIMER_LAG_MS = 250;
/** A smaller backlog, as a share of the requests that were due, is jitter. */
const MAX_UNSENT_SHARE = 0.01;
/** Bounds the time that it takes to record the backlog of a rate that is far out of reach. */
const MAX_UNSENT_SAMPLES = 1_000_000;

/** The requests that have ended in an interval, or in the whole run. */
class Tally {
  readonly latenciesUs = createHistogram();
  succeeded = 0;
  errors = 0;
  benchLimitedMs = 0;

  recordLatency(latencyMs: number): void {
    this.latenciesUs.record(Math.max(1, Math.round(latencyMs * 1000)));
  }
}

/** One run. */
export class Measurement {
  readonly #schedule: Schedule;
  readonly #ports: MeasurementPorts;
  readonly #startMs: number;
  readonly #total = new Tally();
  #interval = new Tally();
  #intervalStart: { readonly elapsedMs: number; readonly busyMs: number };
  #timer: ClientTimer | null = null;
  #timerLagMs = 0;
  /** The number of the next request. Those of the warm-up are negative. */
  #next: number;
  #inFlight = 0;
  #firstError: unknown = null;
  /** The length of the run, once it has stopped sending. */
  #stoppedMs: number | null = null;
  #resolve!: (figures: Figures) => void;
  /** Resolves with the figures of the whole run, once it has stopped and no request is in flight. Never rejects. */
  readonly finished = new Promise<Figures>((resolve) => {
    this.#resolve = resolve;
  });

  /** Starts the run, unless `signal` has aborted. The signal stops it early. */
  constructor(schedule: Schedule, ports: MeasurementPorts, signal: AbortSignal) {
    this.#schedule = schedule;
    this.#ports = ports;
    this.#startMs = ports.clock.monotonicMs() + schedule.warmUpMs;
    this.#next = -Math.floor((schedule.warmUpMs * schedule.rate) / 1000);
    this.#intervalStart = { elapsedMs: 0, busyMs: ports.busyMs() };
    signal.addEventListener('abort', () => this.#stop(Math.max(0, this.#elapsedMs())), { once: true });
    if (signal.aborted) this.#stop(0);
    else this.#tick(0);
  }

  /** Negative during the warm-up. */
  #elapsedMs(): number {
    return this.#ports.clock.monotonicMs() - this.#startMs;
  }

  /** The due time of a request at a fixed rate. */
  #dueMs(index: number): number {
    return (index * 1000) / this.#schedule.rate;
  }

  #unsent(elapsedMs: number): number {
    const { rate, durationMs } = this.#schedule;
    return Math.max(0, Math.ceil((Math.min(elapsedMs, durationMs) * rate) / 1000) - Math.max(0, this.#next));
  }

  #tick(plannedMs: number): void {
    const { rate, durationMs } = this.#schedule;
    const elapsedMs = this.#elapsedMs();
    if (plannedMs <= 0) this.#intervalStart = { elapsedMs: 0, busyMs: this.#ports.busyMs() };
    if (elapsedMs > 0) this.#timerLagMs = Math.max(this.#timerLagMs, elapsedMs - plannedMs);
    this.#sendDue();
    if (elapsedMs >= durationMs) return this.#stop(durationMs);
    const nextIntervalMs = () => (Math.floor(this.#intervalStart.elapsedMs / INTERVAL_MS) + 1) * INTERVAL_MS;
    if (elapsedMs >= nextIntervalMs()) this.#endInterval(elapsedMs);
    // Wake up for each due time even while there is a backlog, because responses may clear it at any moment.
    const nextDueMs = rate === 0 ? durationMs : Math.max(elapsedMs + 1, this.#dueMs(this.#next));
    const nextMs = Math.min(nextDueMs, elapsedMs < 0 ? 0 : nextIntervalMs(), durationMs);
    this.#timer = this.#ports.clock.after(Math.max(0, nextMs - this.#elapsedMs()), () => this.#tick(nextMs));
  }

  #sendDue(): void {
    const { rate, durationMs, concurrency } = this.#schedule;
    while (this.#inFlight < concurrency) {
      const elapsedMs = this.#elapsedMs();
      // At a rate that is out of reach, the backlog of the warm-up would otherwise take up the whole run.
      if (elapsedMs >= 0 && this.#next < 0) this.#next = 0;
      const dueMs = rate === 0 ? elapsedMs : this.#dueMs(this.#next);
      if (dueMs > elapsedMs || dueMs >= durationMs) return;
      void this.#send(dueMs);
    }
  }

  async #send(dueMs: number): Promise<void> {
    this.#next++;
    this.#inFlight++;
    let outcome: 'succeeded' | 'errors' = 'succeeded';
    try {
      await this.#ports.request();
    } catch (error) {
      outcome = 'errors';
      this.#firstError ??= error;
    }
    this.#inFlight--;
    const endMs = this.#elapsedMs();
    // At full speed, a request that outlasts the warm-up counts: it may be the only sign of a stall.
    const isWarmUp = outcome === 'succeeded' && (this.#schedule.rate === 0 ? endMs : dueMs) < 0;
    for (const tally of isWarmUp ? [] : [this.#interval, this.#total]) {
      tally[outcome]++;
      tally.recordLatency(endMs - dueMs);
    }
    if (this.#stoppedMs === null) this.#sendDue();
    else if (this.#inFlight === 0) this.#finish(this.#stoppedMs);
  }

  #endInterval(elapsedMs: number): void {
    const busyMs = this.#ports.busyMs();
    const durationMs = elapsedMs - this.#intervalStart.elapsedMs;
    const isBusy = busyMs - this.#intervalStart.busyMs > MAX_BUSY_SHARE * durationMs;
    if (isBusy || this.#timerLagMs > MAX_TIMER_LAG_MS) {
      this.#interval.benchLimitedMs = durationMs;
      this.#total.benchLimitedMs += durationMs;
    }
    this.#ports.onInterval(this.#figures(this.#interval, durationMs, elapsedMs), elapsedMs);
    this.#interval = new Tally();
    this.#intervalStart = { elapsedMs, busyMs };
    this.#timerLagMs = 0;
  }

  #stop(stoppedMs: number): void {
    if (this.#stoppedMs !== null) return;
    this.#stoppedMs = stoppedMs;
    this.#timer?.cancel();
    // The figures of a short remainder would be noise.
    const isRemainderShort = stoppedMs - this.#intervalStart.elapsedMs < Math.min(INTERVAL_MS, stoppedMs) / 2;
    if (stoppedMs > 0 && !isRemainderShort) this.#endInterval(this.#elapsedMs());
    if (this.#inFlight === 0) this.#finish(stoppedMs);
  }

  #finish(stoppedMs: number): void {
    // Unsent requests count with the time that they have waited. Otherwise a stall at the end of a run would not show.
    const unsent = this.#unsent(stoppedMs);
    const elapsedMs = this.#elapsedMs();
    const step = Math.max(1, unsent / MAX_UNSENT_SAMPLES);
    const first = Math.max(0, this.#next);
    for (let i = 0; i < unsent; i += step) this.#total.recordLatency(elapsedMs - this.#dueMs(first + i));
    this.#resolve(this.#figures(this.#total, stoppedMs, stoppedMs));
  }

  #figures(tally: Tally, durationMs: number, elapsedMs: number): Figures {
    const { latenciesUs, succeeded, errors } = tally;
    const { rate } = this.#schedule;
    const unsent = this.#unsent(elapsedMs);
    const benchLimitedMs = Math.min(tally.benchLimitedMs, durationMs);
    const isBehind = rate === 0 ? durationMs > 0 : unsent > Math.max(1, (MAX_UNSENT_SHARE * rate * durationMs) / 1000);
    const percentileMs = (percent: number) => (latenciesUs.count === 0 ? 0 : latenciesUs.percentile(percent) / 1000);
    return {
      durationMs,
      succeeded,
      errors,
      unsent,
      p50Ms: percentileMs(50),
      p99Ms: percentileMs(99),
      maxMs: percentileMs(100),
      bottleneck: benchLimitedMs > durationMs / 2 ? 'bench' : isBehind ? 'cluster' : null,
      benchLimitedMs,
      firstError: this.#firstError,
    };
  }
}
