/**
 * Sets the rate of a node's background work so that less than 1% of the cluster's requests miss a latency target, which
 * is a multiple of the p99 at rest. Nodes exchange their observations in heartbeats, because work on one node delays
 * the clients of others. See docs/design/throttle.md.
 */
import * as z from 'zod';
import { type Clock, every, type NodeId, type Timer } from '../../../raft/index.js';
import type { MessageOf } from '../rpc/typed-rpc.js';
import { Baseline } from './baseline.js';
import { LatencyHistogram } from './latency-histogram.js';

/** Ticks are numbered by the cluster's time, so they coincide on all nodes. */
const TICK_MS = 250;
/** The interval between heartbeats. */
const WINDOW_TICKS = 4;
/** By this age, every peer has reported on a tick. */
const REPORTED_TICKS = WINDOW_TICKS + 2;
const HISTORY_TICKS = 2 * WINDOW_TICKS;
const PROBE_PERIOD_TICKS = 40;
const PROBE_TICKS = 4;

/** The share of requests that may miss the target. Below 1%, to leave room for overshoot. */
const SLOW_BUDGET = 0.006;
/**
 * The largest share of one tick's requests that is blamed on work at 1 MiB/s. It grows with the square of the rate. A
 * stall of the machine delays most of a tick's requests at any rate, and would otherwise outweigh many seconds without
 * a slow request, and keep the rate at its minimum.
 */
const BLAME_AT_1_MIB = 0.02;
/** This many slow requests per tick can be blamed on work at any rate, because a single page can delay them. */
const MIN_BLAMED_REQUESTS = 2;
/** Lowers the latency target a little, because the baseline is only an estimate. */
const MARGIN = 0.9;
/** The lowest latency target. Below it, the network and the client dominate, which a node cannot observe. */
const MIN_TARGET_MS = 2;
/** Above this utilization of the event loop, requests wait in socket buffers, where their latency is not measured. */
const SATURATED = 0.9;
/** The utilization that work may add if clients alone saturate the event loop. Less work would not relieve them. */
const MIN_SPARE_UTILIZATION = 0.15;
/** The relative growth of the rate in a tick without slow requests. */
const GAIN = 0.03;
/** Limits the decrease, as a multiple of `GAIN`, because a stall may have nothing to do with the work. */
const MAX_DECREASE = 2.5;
/** Until an excess of slow requests has been made up for, the rate grows more slowly. */
const OVERDRAWN_SPEED = 1 / 3;
const MAX_OVERDRAFT_TICKS = 120;
/** `OVERDRAWN_SPEED` does not apply while less than this share of requests takes over half of the target. */
const CALM_SHARE = 0.01;
/** The rate does not grow beyond this multiple of the work done, since nothing shows that it would be harmless. */
const MAX_HEADROOM = 1.5;
/** Nothing is known about the effect of a new job, so it starts at a rate that even a busy host tolerates. */
const INITIAL_RATE = 512 * 1024;
/** A new job's rate grows this much faster, until the share of requests given below takes over half of the target. */
const STARTUP_SPEED = 4;
const STARTUP_ELEVATED_SHARE = 0.03;
/** A rate that has gone unused for this long is forgotten, because the next job and the load may be different. */
const UNUSED_TICKS = 40;
/** For forecasts: the rate that a job typically reaches if its clients leave the event loop idle. */
const TYPICAL_RATE = 8 * 1024 * 1024;
/** Even a busy event loop usually has room for some work, because it then handles requests in larger batches. */
const MIN_IDLE_SHARE = 1 / 4;
/** The weight of one tick in the averages over time. */
const SMOOTHING = 1 / 16;

export interface ThrottleSettings {
  /** The guaranteed cost per second. */
  readonly minRateBytes: number;
  /** The target as a percentage of the p99 at rest. */
  readonly latencyPercent: number;
}

/** Part of the peer protocol. */
export const throttleReportSchema = z.object({
  /** The sender's client requests in the last second, and how many of them missed its target, by tick. */
  requests: z.number().min(0),
  slow: z.array(z.number().min(0)).max(WINDOW_TICKS),
  /** The number of requests that took more than half of the target. */
  elevated: z.number().min(0),
  /** The recent ticks in which the sender did background work. */
  worked: z.array(z.int()).max(64),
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
}

interface Tick {
  readonly number: number;
  readonly startedMs: number;
  readonly busyAtStartMs: number;
  readonly latencies: LatencyHistogram;
  slow: number;
  elevated: number;
  cost: number;
  /** No node is known to have done background work. */
  isQuiet: boolean;
}

const sum = <T>(items: readonly T[], value: (item: T) => number): number =>
  items.reduce((total, item) => total + value(item), 0);

const utilizationBetween = (from: Tick, to: Tick): number =>
  (to.busyAtStartMs - from.busyAtStartMs) / Math.max(1, to.startedMs - from.startedMs);

export class RateController {
  /** The lowest rate between probes. It exceeds the configured minimum, because work pauses during probes. */
  readonly minRate: number;
  /** True while all nodes pause their work to measure the latency at rest. */
  isProbing = false;
  /** Null until clients of this node have been observed at rest. */
  targetMs: number | null = null;
  readonly #options: RateControllerOptions;
  readonly #baseline = new Baseline();
  readonly #reports = new Map<NodeId, ThrottleReport & { readonly receivedMs: number }>();
  /** Newest first, starting with the current one. */
  #ticks: Tick[];
  #ticksSinceRest = 0;
  /** Slow requests beyond the budget, in multiples of one tick's budget. */
  #overdraftTicks = 0;
  #hasClients = false;
  #isStartingUp = true;
  #unusedTicks = 0;
  /** The event loop's utilization with clients and without background work. Null until observed. */
  #restUtilization: number | null = null;
  #rate: number;
  #timer: Timer | null = null;

  constructor(options: RateControllerOptions) {
    this.#options = options;
    this.minRate = options.settings.minRateBytes / (1 - PROBE_TICKS / PROBE_PERIOD_TICKS);
    this.#rate = Math.max(this.minRate, INITIAL_RATE);
    this.#ticks = [this.#newTick()];
  }

  /** Cost per second. Infinite while the cluster has no clients. */
  get rate(): number {
    return this.#hasClients ? this.#rate : Number.POSITIVE_INFINITY;
  }

  /** The lowest average rate of a job, including the probes. */
  get guaranteedRate(): number {
    return this.#options.settings.minRateBytes;
  }

  /** An estimate of the average rate of a job that starts now and has clients, including the probes. */
  get expectedRate(): number {
    const idleShare = Math.max(MIN_IDLE_SHARE, 1 - (this.#restUtilization ?? 0) / SATURATED);
    const rate = this.#isStartingUp ? TYPICAL_RATE * idleShare ** 2 : this.#rate;
    return Math.max(this.guaranteedRate, rate * (1 - PROBE_TICKS / PROBE_PERIOD_TICKS));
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
    else if (latencyMs > this.targetMs) tick.slow++;
    if (latencyMs > (this.targetMs ?? 0) / 2) tick.elevated++;
  }

  recordWork(cost: number): void {
    const tick = this.#ticks[0]!;
    tick.cost += cost;
    tick.isQuiet = false;
  }

  report(): ThrottleReport {
    const window = this.#window();
    return {
      requests: sum(window, ({ latencies }) => latencies.total),
      slow: window.map(({ slow }) => slow),
      elevated: sum(window, ({ elevated }) => elevated),
      worked: this.#ticks.filter(({ cost }) => cost > 0).map(({ number }) => number),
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
      elevated: 0,
      cost: 0,
      isQuiet: true,
    };
  }

  #tick(): void {
    if (this.#options.isCuttingOver()) this.recordWork(1);
    const now = this.#newTick();
    this.#ticks = [now, ...this.#ticks.slice(0, HISTORY_TICKS)];
    for (const [node, { receivedMs }] of this.#reports) {
      if (now.startedMs - receivedMs > HISTORY_TICKS * TICK_MS) this.#reports.delete(node);
    }
    const reports = [this.report(), ...this.#reports.values()];
    this.#hasClients = reports.some(({ requests }) => requests > 0);
    if (this.#hasClients && !this.isProbing) this.#adjustRate(reports, now);
    this.#forgetUnusedRate();
    this.#updateTarget(now.startedMs);
    const isStale = this.#ticksSinceRest > PROBE_PERIOD_TICKS / 2;
    this.isProbing = this.#hasClients && isStale && now.number % PROBE_PERIOD_TICKS < PROBE_TICKS;
  }

  #adjustRate(reports: readonly ThrottleReport[], now: Tick): void {
    const requests = sum(reports, (report) => report.requests);
    const slowShare = sum(reports, (report) => this.#blamedRequests(report)) / requests;
    const elevatedShare = sum(reports, ({ elevated }) => elevated) / requests;
    const utilization = utilizationBetween(this.#window().at(-1)!, now);
    const isSaturated = utilization > Math.max(SATURATED, (this.#restUtilization ?? 0) + MIN_SPARE_UTILIZATION);
    const error = isSaturated ? -MAX_DECREASE : 1 - slowShare / SLOW_BUDGET;
    this.#overdraftTicks = Math.min(MAX_OVERDRAFT_TICKS, Math.max(0, this.#overdraftTicks - error));
    // Requests that are slow even at the minimum rate have another cause, and must not slow the rate's growth.
    if (this.#rate <= this.minRate) this.#overdraftTicks = 0;
    const peakRate = this.#peakRate();
    // A trickle of work does not explain slow requests, and must not lower the rate for the next job.
    if (error > 0 ? this.#rate > MAX_HEADROOM * peakRate : peakRate < this.minRate / 2) return;
    if (this.#isStartingUp && this.#startUp(error, elevatedShare)) return;
    const speed = this.#overdraftTicks > 0 && elevatedShare >= CALM_SHARE ? OVERDRAWN_SPEED : 1;
    this.#scaleRate(Math.exp(GAIN * (error > 0 ? error * speed : Math.max(-MAX_DECREASE, error))));
  }

  #blamedRequests({ requests, slow }: ThrottleReport): number {
    const limit = Math.max(
      MIN_BLAMED_REQUESTS,
      (BLAME_AT_1_MIB * (this.#rate / 2 ** 20) ** 2 * requests) / WINDOW_TICKS,
    );
    return sum(slow, (count) => Math.min(count, limit));
  }

  /** Returns true if it has set the rate. */
  #startUp(error: number, elevatedShare: number): boolean {
    // Twice the budget, since a single slow request may be chance.
    if (error < -1) {
      // Halve the rate, because it has about doubled since the requests that the peers' reports describe.
      this.#scaleRate(1 / 2);
      this.#isStartingUp = false;
      return true;
    }
    if (error <= 0 || elevatedShare >= STARTUP_ELEVATED_SHARE) return false;
    this.#scaleRate(Math.exp(GAIN * STARTUP_SPEED));
    return true;
  }

  #scaleRate(factor: number): void {
    this.#rate = Math.max(this.minRate, this.#rate * factor);
  }

  #peakRate(): number {
    return (1_000 * Math.max(...this.#window().map(({ cost }) => cost))) / TICK_MS;
  }

  #forgetUnusedRate(): void {
    const peakRate = this.#peakRate();
    this.#unusedTicks = peakRate < this.#rate / 4 ? this.#unusedTicks + 1 : 0;
    if (this.#unusedTicks < UNUSED_TICKS) return;
    this.#rate = Math.max(this.minRate, INITIAL_RATE, peakRate);
    this.#isStartingUp = true;
  }

  #updateTarget(nowMs: number): void {
    const [next, tick, previous] = this.#ticks.slice(REPORTED_TICKS - 1);
    this.#ticksSinceRest++;
    // Work that was admitted in the previous tick may still have been running.
    if (!tick?.isQuiet || !previous?.isQuiet) return;
    this.#ticksSinceRest = 0;
    if (this.#hasClients) {
      const utilization = utilizationBetween(tick, next!);
      this.#restUtilization ??= utilization;
      this.#restUtilization += SMOOTHING * (utilization - this.#restUtilization);
    }
    this.#baseline.add(tick.latencies, nowMs);
    const { p99Ms } = this.#baseline;
    if (p99Ms === null) return;
    this.targetMs = Math.max(MIN_TARGET_MS, (MARGIN * p99Ms * this.#options.settings.latencyPercent) / 100);
  }
}
