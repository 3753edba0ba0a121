/**
 * Records the latency of this node's clients before and during each plan.
 *
 * A node is told of a plan's start and end only afterwards, and a split can be over within a second. It therefore keeps
 * its recent requests in short slices of cluster time, and adds a slice to the totals of a plan when the slice expires.
 */
import * as z from 'zod';
import { PLANS_KEPT } from '../../../shardctrl/index.ts';
import type { ClientLatencyView } from '../../api/index.ts';
import { LATENCY_BEFORE_PLAN_S } from '../../api/limits/cluster-limits.ts';
import { LatencyHistogram, latencyCountsSchema } from '../../cluster/throttle/latency-histogram.ts';
import type { ClusterClock } from '../../cluster/time/cluster-clock.ts';

const SLICE_MS = 100;
const SLICES_BEFORE = (LATENCY_BEFORE_PLAN_S * 1_000) / SLICE_MS;
const SLICES_KEPT = 60_000 / SLICE_MS;
/** Cluster time differs between nodes by about this much. Without it, a node could miss the first or last cutover. */
const MARGIN_MS = 100;

export const planPeriodSchema = z.object({ id: z.string(), createdMs: z.number(), endedMs: z.number().nullable() });
export type PlanPeriod = z.infer<typeof planPeriodSchema>;

export const nodeLatencySchema = z.object({
  before: latencyCountsSchema,
  during: latencyCountsSchema,
  /** False if the node has started since the plan did, or was told too late of the plan's start or end. */
  isComplete: z.boolean(),
});
type NodeLatency = z.infer<typeof nodeLatencySchema>;

/** A plan's first and last slice, and the sums of its expired slices. */
interface Totals {
  readonly first: number;
  last: number;
  readonly before: LatencyHistogram;
  readonly during: LatencyHistogram;
  /** The latest slice that was added to `during`. */
  added: number;
  readonly isComplete: boolean;
}

const sliceAt = (timeMs: number): number => Math.floor(timeMs / SLICE_MS);

const noTotals = (first: number, last: number, isComplete: boolean): Totals => ({
  first,
  last,
  before: new LatencyHistogram(),
  during: new LatencyHistogram(),
  added: first,
  isComplete,
});

function addSlice(totals: Totals, slice: number, latencies: LatencyHistogram): void {
  if (slice < totals.first - SLICES_BEFORE || slice > totals.last) return;
  (slice < totals.first ? totals.before : totals.during).add(latencies.counts());
  totals.added = Math.max(totals.added, slice);
}

export class PlanLatency {
  readonly #clock: Pick<ClusterClock, 'nowMs' | 'monotonicMs'>;
  readonly #startedMs: number;
  readonly #slices = new Map<number, LatencyHistogram>();
  readonly #plans = new Map<string, Totals>();

  constructor(clock: Pick<ClusterClock, 'nowMs' | 'monotonicMs'>) {
    this.#clock = clock;
    this.#startedMs = clock.monotonicMs();
  }

  /** Counts a request at the time of its arrival, since one that waits for the last cutover can outlast the plan. */
  record(latencyMs: number): void {
    const nowMs = this.#clock.nowMs();
    const slice = sliceAt(nowMs - latencyMs);
    let latencies = this.#slices.get(slice);
    if (latencies === undefined) {
      this.#expire(sliceAt(nowMs));
      latencies = new LatencyHistogram();
      this.#slices.set(slice, latencies);
    }
    latencies.record(latencyMs);
  }

  /** Returns the latencies so far. Must also be called soon after a plan starts and after it ends. */
  of(plan: PlanPeriod): NodeLatency {
    const totals = this.#track(plan);
    const [before, during] = [totals.before, totals.during].map((sum) => LatencyHistogram.sum([sum]));
    const sums = { ...totals, before: before!, during: during! };
    for (const [slice, latencies] of this.#slices) addSlice(sums, slice, latencies);
    return { before: sums.before.counts(), during: sums.during.counts(), isComplete: sums.isComplete };
  }

  #track({ id, createdMs, endedMs }: PlanPeriod): Totals {
    // Plan ids can repeat after a recovery.
    const key = `${id}@${createdMs}`;
    const first = sliceAt(createdMs - MARGIN_MS);
    const last = endedMs === null ? Infinity : sliceAt(endedMs + MARGIN_MS);
    const ageMs = this.#clock.nowMs() - createdMs;
    const oldest = sliceAt(this.#clock.nowMs()) - SLICES_KEPT;
    let totals = this.#plans.get(key);
    if (totals === undefined) {
      const wasRunning = this.#clock.monotonicMs() - this.#startedMs >= ageMs;
      totals = noTotals(first, last, wasRunning && first - SLICES_BEFORE >= oldest);
      // A request for an old plan must not displace the totals of a recent one.
      if (last < oldest) return totals;
    }
    // Requests from after the end cannot be taken out again.
    if (totals.added > last) totals = noTotals(first, last, false);
    totals.last = Math.min(totals.last, last);
    this.#plans.set(key, totals);
    if (this.#plans.size > PLANS_KEPT) this.#plans.delete(this.#plans.keys().next().value!);
    return totals;
  }

  #expire(current: number): void {
    for (const [slice, latencies] of this.#slices) {
      // Slices lie in the future if cluster time has been corrected.
      if (Math.abs(current - slice) <= SLICES_KEPT) continue;
      this.#slices.delete(slice);
      if (slice < current) for (const totals of this.#plans.values()) addSlice(totals, slice, latencies);
    }
  }
}

/**
 * Sums the latencies of the nodes that responded. Returns undefined if nothing is known, as after a restart of all
 * nodes, which must not look like a cluster without clients.
 */
export function sumLatencies(
  replies: readonly (NodeLatency & { readonly node: string })[],
  unreachable: readonly string[],
): ClientLatencyView | undefined {
  const sum = (period: 'before' | 'during') =>
    replies.reduce((total, reply) => total.add(reply[period]), new LatencyHistogram()).summary();
  const incomplete = replies.filter(({ isComplete }) => !isComplete).map(({ node }) => node);
  const during = sum('during');
  if (incomplete.length === replies.length && during.requests === 0) return undefined;
  return { before: sum('before'), during, missing_nodes: [...unreachable, ...incomplete].sort() };
}
