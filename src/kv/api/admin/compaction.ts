/** Routes that compact the storage of nodes and report its size. */
import * as z from 'zod';
import type { Routes } from './route.ts';
import { component, type Infer, nodeId, shardId, strings } from './schemas.ts';

export const nodeCompaction = component('NodeCompaction', {
  node: z.string(),
  running: z.boolean().describe('A requested compaction is in progress'),
  pending: strings.describe('Replicas that are not compacted yet'),
  skipped: z
    .array(z.object({ group: z.string(), reason: z.string() }))
    .describe('Replicas that the last requested compaction could not finish'),
  state_bytes: z.number().describe("Size of the replicas' databases"),
  log_bytes: z.number().describe('Size of the write-ahead log'),
});

const compaction = component('Compaction', {
  nodes: z.array(nodeCompaction),
  unreachable: strings.describe('Nodes that did not respond'),
});

export const compactionRoutes = {
  compact: {
    method: 'POST',
    path: '/v1/admin/compact',
    summary: 'Start freeing the disk space of deleted, overwritten and expired data',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject({
      node: nodeId.optional().describe('Only this node'),
      shard: shardId.optional().describe('Only the replicas of this shard'),
    }),
    response: compaction,
    status: 202,
    location: () => '/v1/admin/compact',
  },
  cancelCompaction: {
    method: 'POST',
    path: '/v1/admin/compact/cancel',
    summary: 'Cancel the requested compactions; each node finishes the replica that it has begun (idempotent)',
    permission: 'admin',
    response: compaction,
  },
  compaction: {
    method: 'GET',
    path: '/v1/admin/compact',
    summary: 'Get the disk usage of the nodes and the progress of their compactions',
    permission: 'monitor',
    response: compaction,
  },
} as const satisfies Routes;

export type CompactionView = Infer<typeof compaction>;
export type NodeCompactionView = Infer<typeof nodeCompaction>;
