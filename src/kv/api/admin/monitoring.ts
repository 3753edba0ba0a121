/** Routes that read recent statistics and events. They need no quorum: each reachable node contributes its own. */

import * as z from 'zod';
import { EVENTS_KEPT, STATS_KEPT_S } from '../limits/cluster-limits.ts';
import type { Routes } from './route.ts';
import { component, type Infer, integerIn, named, strings, timestamp } from './schemas.ts';

const latency = z.number().nullable().describe('Estimated from histogram buckets; null without requests');
const requests = component('RequestStats', { per_s: z.number(), p50_ms: latency, p95_ms: latency, p99_ms: latency });
const missingNodes = strings.describe('Nodes that did not respond');

const sample = component('StatsSample', {
  time: timestamp.describe('The end of the interval'),
  operations_per_s: z.number().describe('Key operations and transactions; each item of a batch counts'),
  key_reads_per_s: z.number().describe('Keys read, also in batches and transactions; lists do not count'),
  key_writes_per_s: z.number().describe('Keys written or deleted, also in batches and transactions'),
  errors_per_s: z
    .number()
    .describe('Requests for keys that got status 429 or 5xx; failed items of a batch do not count'),
  reads: requests.describe('Requests: gets and lists'),
  writes: requests.describe('Requests: puts, updates, deletes and transactions'),
  batches: requests,
});

export const nodeStats = z.object({
  id: z.string(),
  uptime_s: z.int(),
  version: z.string().exactOptional(),
  cpu: z
    .object({
      cores: z.number().describe('CPU time of all threads per elapsed time; 1 is one core'),
      event_loop: z
        .number()
        .describe('Fraction of the time that the event loop was busy; near 1, the node is saturated'),
    })
    .exactOptional(),
  memory: z
    .object({
      used_bytes: z.number().describe('Resident memory of the process, on Linux without mapped files'),
      limit_bytes: z.number().describe("For a worker, its share of the node's limit"),
      limit_source: z.enum(['setting', 'container', 'host']).describe('Whichever has the lowest limit'),
    })
    .exactOptional(),
  disk_sync: z
    .object({ mean_ms: z.number(), p99_ms: z.number().describe('Estimated from histogram buckets') })
    .exactOptional()
    .describe('Time of one fsync of the log, or of a test file while the log is idle; absent if none has completed'),
  clock_offset_ms: z.number().describe("How far the node's wall clock is ahead of the cluster's time"),
  disk: z.object({
    total_bytes: z.number().describe('Size of the file system'),
    free_bytes: z.number(),
    data_bytes: z.number().describe("Size of the node's databases and write-ahead log"),
    low: z.boolean().describe('True if the node has too little space for new data'),
  }),
});

/** What the members send each other. The API shows the share as the worker's `limit_bytes`. */
export const workerStats = nodeStats.extend({
  /** Present if the node divides its memory among several workers. */
  memory_share_bytes: z.number().exactOptional(),
});
export type WorkerStats = Infer<typeof workerStats>;

const nodeAndWorkers = nodeStats.extend({
  workers: z.array(nodeStats).exactOptional().describe('Those that responded, if the node has several'),
});

const stats = component('Stats', {
  interval_ms: z.int().describe('The rates of a sample are averages over this time'),
  rate_window_s: z.int().describe("The nodes' cpu and disk_sync cover this many seconds"),
  samples: z.array(sample).describe('Totals over the nodes, one per interval without gaps, oldest first'),
  nodes: z
    .array(nodeAndWorkers)
    .describe(
      'The nodes that responded. Sizes and `cores` are sums over the workers, and the other figures those of the worst',
    ),
  missing_nodes: missingNodes,
});

export const eventLevel = named('EventLevel', z.enum(['info', 'warn', 'error']));

export const event = component('Event', {
  time: timestamp,
  level: eventLevel,
  message: z.string(),
  nodes: strings.describe('The nodes that logged the event within 5 s'),
  fields: z.record(z.string(), z.string()).describe('Details, such as event, peer, group, plan and reason'),
});

export const monitoringRoutes = {
  stats: {
    method: 'GET',
    path: '/v1/cluster/stats',
    permission: 'monitor',
    summary: 'Get recent throughput and latency, and the version and resource use of each node',
    query: z.object({
      window_s: integerIn(1, STATS_KEPT_S).default(STATS_KEPT_S).describe('Seconds of history to return'),
    }),
    response: stats,
  },
  events: {
    method: 'GET',
    path: '/v1/cluster/events',
    permission: 'monitor',
    summary: 'List recent events, such as changes of peers, leaders and plans',
    query: z.object({
      limit: integerIn(1, EVENTS_KEPT).default(100).describe('Maximum number of events'),
      level: eventLevel.default('info').describe('The lowest level to return'),
    }),
    response: component('Events', { events: z.array(event).describe('Newest first'), missing_nodes: missingNodes }),
  },
} as const satisfies Routes;

export type StatsView = Infer<typeof stats>;
export type NodeStats = StatsView['nodes'][number];
export type EventView = Infer<typeof event>;
export type EventsView = Infer<typeof monitoringRoutes.events.response>;
