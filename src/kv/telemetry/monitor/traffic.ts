/** Request totals that can be added over nodes and subtracted over time, which percentiles cannot. */
import * as z from 'zod';
import { DURATION_BOUNDS_MS } from '../../../raft/index.ts';
import type { StatsView } from '../../api/index.ts';
import type { ApiOperation } from '../../api/telemetry/request-observers.ts';
import type { RequestCounters } from './request-counters.ts';

const EMPTY = new Array<number>(DURATION_BOUNDS_MS.length + 1).fill(0);
const buckets = z.array(z.number()).length(EMPTY.length);

export const trafficSchema = z.object({
  operations: z.number(),
  keyReads: z.number(),
  keyWrites: z.number(),
  errors: z.number(),
  reads: buckets,
  writes: buckets,
  batches: buckets,
});
export type Traffic = Readonly<z.infer<typeof trafficSchema>>;

/** The key operations that a node has accepted from clients, and the keys that its replicas have read and written. */
export type OperationCounts = Pick<Traffic, 'operations' | 'keyReads' | 'keyWrites'>;

export const NO_TRAFFIC: Traffic = {
  operations: 0,
  keyReads: 0,
  keyWrites: 0,
  errors: 0,
  reads: EMPTY,
  writes: EMPTY,
  batches: EMPTY,
};

const KINDS: Readonly<Partial<Record<ApiOperation, 'reads' | 'writes' | 'batches'>>> = {
  get: 'reads',
  head: 'reads',
  list: 'reads',
  headList: 'reads',
  put: 'writes',
  update: 'writes',
  delete: 'writes',
  deletePrefix: 'writes',
  txn: 'writes',
  leaseGrant: 'writes',
  leaseRenew: 'writes',
  leaseRevoke: 'writes',
  lockRelease: 'writes',
  batch: 'batches',
  redisRead: 'reads',
  redisWrite: 'writes',
  redisAtomic: 'writes',
};

/** True for the requests on keys whose duration is a latency, unlike that of a watch. */
export const isKeyRequest = (operation: ApiOperation): boolean => KINDS[operation] !== undefined;

/** Returns `a + factor * b`. */
export function addTraffic(a: Traffic, b: Traffic, factor = 1): Traffic {
  const add = (left: number[], right: number[]) => left.map((count, i) => count + factor * right[i]!);
  return {
    operations: a.operations + factor * b.operations,
    keyReads: a.keyReads + factor * b.keyReads,
    keyWrites: a.keyWrites + factor * b.keyWrites,
    errors: a.errors + factor * b.errors,
    reads: add(a.reads, b.reads),
    writes: add(a.writes, b.writes),
    batches: add(a.batches, b.batches),
  };
}

/** Returns the totals since the node started. */
export function totalTraffic(requests: RequestCounters, counts: OperationCounts): Traffic {
  let total = { ...NO_TRAFFIC, ...counts };
  for (const [operation, { responses, durations }] of requests.operations) {
    const kind = KINDS[operation];
    if (kind !== undefined) total = addTraffic(total, { ...NO_TRAFFIC, [kind]: durations.counts() });
    if (operation === 'admin' || operation === 'probe') continue;
    for (const [status, count] of responses) if (status === 429 || status >= 500) total.errors += count;
  }
  return total;
}

/** Converts the traffic of an interval to rates and percentiles. */
export function ratesOf(traffic: Traffic, seconds: number): Omit<StatsView['samples'][number], 'time'> {
  const summarize = (counts: number[]) => {
    const total = counts.reduce((sum, count) => sum + count);
    const at = (share: number) => (total === 0 ? null : Number(durationAtRank(counts, share * total).toPrecision(3)));
    return { per_s: total / seconds, p50_ms: at(0.5), p95_ms: at(0.95), p99_ms: at(0.99) };
  };
  return {
    operations_per_s: traffic.operations / seconds,
    key_reads_per_s: traffic.keyReads / seconds,
    key_writes_per_s: traffic.keyWrites / seconds,
    errors_per_s: traffic.errors / seconds,
    reads: summarize(traffic.reads),
    writes: summarize(traffic.writes),
    batches: summarize(traffic.batches),
  };
}

/** Interpolates within a bucket, as `histogram_quantile` in Prometheus does. */
export function durationAtRank(counts: readonly number[], rank: number): number {
  let remaining = rank;
  let lowerMs = 0;
  for (const [i, upperMs] of DURATION_BOUNDS_MS.entries()) {
    const count = counts[i]!;
    if (remaining <= count) return lowerMs + ((upperMs - lowerMs) * remaining) / count;
    remaining -= count;
    lowerMs = upperMs;
  }
  return lowerMs;
}
