/**
 * Sets the rate of a node's background work so that less than 1% of the cluster's requests miss their latency target.
 * Nodes exchange their observations in heartbeats, because work on one node delays the clients of others. See
 * docs/design/throttle.md.
 */
import * as z from 'zod';
import { type Clock, every, type NodeId, type Timer } from '../../../raft/index.ts';
import type { MessageOf } from '../rpc/typed-rpc.ts';
import { Baseline } from './baseline.ts';
import { LatencyHistogram } from './latency-histogram.ts';

/** Ticks are numbered by the cluster's time, so they coincide on all nodes. */
const TICK_MS = 250;
/** The interval between heartbeats. Each report covers this many ticks. */
const WINDOW_TICKS = 4;
/** All nodes pause their work for one window in this many ticks, to measure the latency at rest. */
const PROBE_PERIOD_TICKS = 40;

/** The cost per second at which work starts. */
const INITIAL_RATE = 4 * 1024 * 1024;
/** The relative growth of the rate in a tick without slow requests. It falls at most twice as fast. */
const GAIN = 0.08;
/** The share of requests that may be slow. Below 1%, because the rate falls only after it has been too high. */
const SLOW_BUDGET = 0.007;
/**
 * A rate that overloads a disk or a link makes most requests slow, for the seconds until the reports arrive. The p99 of
 * the job stays within the target only if that is rare. So the rate then grows ten times more slowly until the slow
 * requests are back within their budget, but for at most this many ticks.
 */
const MAX_EXCESS_TICKS = 120;
/** A request counts as slow from this share of the target, because clients also wait where a node cannot time them. */
const MARGIN = 0.8;
/** Above this utilization of an event loop, more work takes throughput from clients, even if none of them is slow. */
const SATURATED = 0.8;
/** The rate grows only up to this multiple of the work done, since nothing shows that more would be harmless. */
const MAX_HEADROOM = 1.5;

export interface ThrottleSettings {
  /** The guaranteed cost per second. */
  readonly minRateBytes: number;
  /** The clients' p99 that work may cause. 0 if only `latencyPercent` applies. */
  readonly latencyMs: number;
  /** The target of a node that misses `latencyMs` at rest, as a percentage of its p99 at rest. */
  readonly latencyPercent: number;
}

/** Part of the peer protocol. */
export const throttleReportSchema = z.object({
  /** The sender's client requests in the last second, and how many of them were slow, by tick. */
  requests: z.number().min(0),
  slow: z.array(z.number().min(0)).max(WINDOW_TICKS),
  /** Unused, but feature level 4 rejects a heartbeat without it. */
  elevated: z.number().optional(),
  /** The recent ticks in which the sender did background work. */
  worked: z.array(z.int()).max(64),
  /** Present if the sender's event loop was saturated in the last second. */
  isSaturated: z.literal(true).optional(),
  /** The latency limit of the plan for which the sender is working, if it has one. */
  planLatencyMs: z.number().positive().optional(),
});
export type ThrottleReport = MessageOf<typeof throttleReportSchema>;

interface RateControllerOptions {
  readonly clock: Clock;
  readonly settings: ThrottleSettings;
  /** A time on which all nodes agree. */
  readonly clusterMs: () => number;
  /** Total time that the event loop has been busy. */
  readonly busyMs: () => number;
  /** True during a cutover. It is not paced, but latencies measured meanwhile must not enter the baseline. */
  readonly isCuttingOver: () => boolean;
  /** See `ThrottleReport`. */
  readonly planLatencyMs: () => number | undefined;
}

interface Tick {
  readonly number: number;
  readonly startedMs: number;
  readonly busyAtStartMs: number;
  readonly latencies: LatencyHistogram;
  slow: number;
  cost: number;
  /** No node is known to have done background work. */
  isQuiet: boolean;
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

export class RateController {
  /** The lowest rate between probes. It exceeds the configured minimum, because work pauses during probes. */
  readonly minRate: number;
  /** True while all nodes pause their work to measure the latency at rest. */
  isProbing = false;
  /** The p99 that this node's clients may see. Null while it depends on a latency at rest that is still unknown. */
  targetMs: number | null;
  readonly #options: RateControllerOptions;
  readonly #baseline = new Baseline();
  readonly #reports = new Map<NodeId, ThrottleReport & { readonly receivedMs: number }>();
  /** Newest first, starting with the current one. */
  #ticks: Tick[];
  #ticksSinceRest = 0;
  #ticksSinceWork = 0;
  /** Slow requests beyond the budget, in multiples of one tick's budget. */
  #excessTicks = 0;
  #hasClients = false;
  #rate: number;
  #timer: Timer | null = null;

  constructor(options: RateControllerOptions) {
    this.#options = options;
    this.minRate = options.settings.minRateBytes / (1 - WINDOW_TICKS / PROBE_PERIOD_TICKS);
    this.#rate = Math.max(this.minRate, INITIAL_RATE);
    this.#ticks = [this.#newTick()];
    this.targetMs = this.targetFor(undefined);
  }

  /** Cost per second. Infinite while the cluster has no clients. */
  get rate(): number {
    return this.#hasClients ? this.#rate : Number.POSITIVE_INFINITY;
  }

  /** The share of the last second in which the event loop was busy. */
  get utilization(): number {
    const [now, before] = [this.#ticks[0]!, this.#window().at(-1) ?? this.#ticks[0]!];
    return (now.busyAtStartMs - before.busyAtStartMs) / Math.max(1, now.startedMs - before.startedMs);
  }

  /** What `targetMs` would be during a plan with the given limit. */
  targetFor(planLatencyMs: number | undefined): number | null {
    const { latencyMs, latencyPercent } = this.#options.settings;
    const goalMs = planLatencyMs ?? latencyMs;
    const restMs = this.#baseline.p99Ms;
    if (restMs !== null && restMs > MARGIN * goalMs) return Math.max(goalMs, (restMs * latencyPercent) / 100);
    return goalMs > 0 ? goalMs : null;
  }

  start(): void {
    const { clock, clusterMs } = this.#options;
    const hadClients = this.#hasClients;
    const tick = (): void => {
      this.#tick();
      if (!hadClients && !this.#hasClients) return;
      this.#timer?.cancel();
      this.start();
    };
    const delayMs = Math.min(Math.max(0, (this.#ticks[0]!.number + 1) * TICK_MS - clusterMs()), 2 * TICK_MS);
    // Without clients the ticks of the nodes need not coincide, so they can use the timer of the other periodic tasks.
    this.#timer = hadClients ? clock.after(delayMs, tick) : every(clock, TICK_MS, tick);
  }

  close(): void {
    this.#timer?.cancel();
    // Work that is waiting for its turn would otherwise delay the shutdown.
    this.isProbing = this.#hasClients = false;
  }

  /** Records a completed request of one of this node's clients. */
  recordRequest(latencyMs: number): void {
    const tick = this.#ticks[0]!;
    this.#hasClients = true;
    tick.latencies.record(latencyMs);
    // Without a target, a request neither raises nor lowers the rate.
    if (this.targetMs === null) tick.slow += SLOW_BUDGET;
    else if (latencyMs > MARGIN * this.targetMs) tick.slow++;
  }

  recordWork(cost: number): void {
    const tick = this.#ticks[0]!;
    tick.cost += cost;
    tick.isQuiet = false;
  }

  report(): ThrottleReport {
    const window = this.#window();
    const planLatencyMs = this.#options.planLatencyMs();
    return {
      requests: sum(window.map(({ latencies }) => latencies.total)),
      slow: window.map(({ slow }) => slow),
      elevated: 0,
      worked: this.#ticks.filter(({ cost }) => cost > 0).map(({ number }) => number),
      ...(this.utilization > SATURATED && { isSaturated: true }),
      ...(planLatencyMs !== undefined && { planLatencyMs }),
    };
  }

  onReport(from: NodeId, report: ThrottleReport): void {
    this.#reports.set(from, { ...report, receivedMs: this.#options.clock.monotonicMs() });
    for (const tick of this.#ticks) if (report.worked.includes(tick.number)) tick.isQuiet = false;
  }

  #window(): Tick[] {
    return this.#ticks.slice(1, 1 + WINDOW_TICKS);
  }

  #newTick(): Tick {
    const { clock, clusterMs, busyMs } = this.#options;
    return {
      number: Math.round(clusterMs() / TICK_MS),
      startedMs: clock.monotonicMs(),
      busyAtStartMs: busyMs(),
      latencies: new LatencyHistogram(),
      slow: 0,
      cost: 0,
      isQuiet: true,
    };
  }

  #tick(): void {
    if (this.#options.isCuttingOver()) this.recordWork(1);
    const now = this.#newTick();
    this.#ticks = [now, ...this.#ticks.slice(0, 2 * WINDOW_TICKS)];
    for (const [node, { receivedMs }] of this.#reports) {
      if (now.startedMs - receivedMs > 2 * WINDOW_TICKS * TICK_MS) this.#reports.delete(node);
    }
    const reports = [this.report(), ...this.#reports.values()];
    this.#hasClients = reports.some(({ requests }) => requests > 0);
    if (this.#hasClients && !this.isProbing) this.#adjustRate(reports);
    this.#measureRest();
    this.targetMs = this.targetFor(reports.find(({ planLatencyMs }) => planLatencyMs)?.planLatencyMs);
    const isStale = this.#ticksSinceRest > PROBE_PERIOD_TICKS / 2;
    this.isProbing = this.#hasClients && isStale && now.number % PROBE_PERIOD_TICKS < WINDOW_TICKS;
  }

  #adjustRate(reports: readonly ThrottleReport[]): void {
    const window = this.#window();
    const doneRate = (1_000 * sum(window.map(({ cost }) => cost))) / (window.length * TICK_MS);
    // A trickle of work shows neither that the rate is harmless nor that it is too high.
    if (doneRate < this.#rate / 4) {
      // The next job and its clients may be different, so a rate that goes unused is forgotten.
      if (++this.#ticksSinceWork < PROBE_PERIOD_TICKS) return;
      this.#rate = Math.max(this.minRate, INITIAL_RATE);
      this.#excessTicks = 0;
      return;
    }
    this.#ticksSinceWork = 0;
    const slowShare = sum(reports.flatMap(({ slow }) => slow)) / sum(reports.map(({ requests }) => requests));
    const error = 1 - slowShare / SLOW_BUDGET;
    this.#excessTicks = Math.min(MAX_EXCESS_TICKS, Math.max(0, this.#excessTicks - error));
    const isSaturated = reports.some((report) => report.isSaturated);
    if (isSaturated || error < 0) {
      this.#rate = Math.max(this.minRate, this.#rate * Math.exp(GAIN * (isSaturated ? -2 : Math.max(-2, error))));
    } else if (this.#rate < MAX_HEADROOM * doneRate) {
      // On its fair share, work may do more than the rate. A rate below that would have to grow for long to any effect.
      this.#rate = Math.max(this.#rate, doneRate) * Math.exp((this.#excessTicks > 0 ? GAIN / 10 : GAIN) * error);
    }
  }

  #measureRest(): void {
    // Every peer has reported on these ticks. Work that was admitted in the earlier one may have run in the later one.
    const [tick, previous] = this.#ticks.slice(WINDOW_TICKS + 2);
    this.#ticksSinceRest++;
    if (!tick?.isQuiet || !previous?.isQuiet) return;
    this.#ticksSinceRest = 0;
    this.#baseline.add(tick.latencies);
  }
}
