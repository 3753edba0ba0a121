/** Validates a shard map that comes from another node. Fields that are not listed here are dropped. */
import * as z from 'zod';
import { restoreSchema } from './restore.ts';
import type { ShardMap } from './shard-map.ts';
import { isSlotRanges, type SlotRanges } from './slot-ranges.ts';

const count = z.int().min(0);

export const nodeEntrySchema = z.object({
  id: z.string(),
  http: z.string(),
  peer: z.string(),
  labels: z.record(z.string(), z.string()),
  incarnation: z.string(),
});

export const quotaSchema = z.object({ prefix: z.string(), limitBytes: count });

export const membersSchema = z.array(z.object({ node: z.string(), replica: count }));
const groupMembers = {
  members: membersSchema,
  joining: membersSchema,
  replicas: count,
  hasInitialMembers: z.boolean(),
  pinned: z.boolean(),
  avoids: z.array(z.string()),
  rebuilds: z
    .array(z.object({ node: z.string(), replica: count, cause: z.string(), outOfSpace: z.literal(true).optional() }))
    .optional(),
};

export const shardMapSchema: z.ZodType<ShardMap> = z.object({
  clusterId: z.string(),
  epoch: count,
  shards: z.array(
    z.object({
      id: count,
      slots: z.custom<SlotRanges>(isSlotRanges),
      ...groupMembers,
      weight: z.number(),
      splitFrom: count.optional(),
    }),
  ),
  controller: z.object(groupMembers),
  draining: z.array(z.string()),
  gone: z.array(z.string()),
  reusable: z.array(z.object({ id: z.string(), incarnation: z.string(), removedEpoch: count })).optional(),
  replacing: z.array(z.string()).optional(),
  replaced: z.array(z.string()).optional(),
  recovery: z.object({ generation: count, fence: count.nullable() }).optional(),
  restore: restoreSchema.optional(),
  auditedPrefixes: z.array(z.string()).optional(),
  quotas: z.array(quotaSchema).optional(),
  readOnly: z.object({ epoch: count, prefixes: z.array(z.object({ hex: z.hex(), sinceEpoch: count })) }).optional(),
  level: count,
  targetLevel: count,
  nodes: z.array(nodeEntrySchema),
});
