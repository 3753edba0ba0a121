/** The route that recovers a cluster from the permanent loss of a majority. */
import * as z from 'zod';
import type { Routes } from './route.ts';
import {
  boundedArray,
  component,
  type Infer,
  keyEncoding,
  nodeOrWorker,
  slotRanges,
  strings,
  timestamp,
} from './schemas.ts';

const group = z.object({
  group: z.string().describe('A shard id, or "controller"'),
  state: z.enum(['intact', 'forced', 'empty']).describe('Has a majority; continues from one replica; has no replica'),
  node: z.string().describe('The leader, or the node on which the group continues'),
  last_index: z.number().describe("The end of that replica's log"),
  last_change: timestamp.nullable().describe('Its last applied change. Unless intact, later ones may be lost'),
  keys: z.int().nullable().describe('Null for the controller'),
});

const slots = z.object({
  slots: slotRanges,
  owner: z.string(),
  data: z.enum(['complete', 'partial', 'none']).describe("The owner's copy. A complete one can still be outdated"),
});

const transaction = z.object({
  id: z.string().describe('The home shard and the log index at which the transaction began'),
  outcome: z.enum(['committed', 'aborted']).describe('The outcome that the remaining parts get'),
  detail: z.string(),
  keys: z
    .array(z.object({ key: z.string(), key_encoding: keyEncoding }))
    .describe('All keys that it writes if committed; else those still locked'),
});

const recovery = component('Recovery', {
  state: z.enum(['not_needed', 'preview', 'recovered']),
  confirm: z.string().nullable().describe('The code that confirms this preview'),
  lost: strings,
  survivors: strings,
  groups: z.array(group),
  slots: z.array(slots).describe('Slots that were migrating or have no complete copy'),
  transactions: z.array(transaction).describe('Transactions that may be applied on only some of their shards'),
  transactions_complete: z.boolean().describe('False if a survivor lagged too far to list all of them'),
});

export const recoveryRoutes = {
  recover: {
    method: 'POST',
    path: '/v1/admin/recover',
    summary: 'Preview or perform the recovery from a lost majority, which can lose acknowledged writes',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject({
      lost: boundedArray(nodeOrWorker, 64)
        .default([])
        .describe('The nodes, or single workers, whose data is permanently lost'),
      confirm: z.string().max(64).optional().describe('The code from the preview. Without it, nothing changes'),
    }),
    response: recovery,
    errors: { 409: 'A lost node is reachable, another node is not, or the code does not match the preview' },
    longPoll: true,
  },
} as const satisfies Routes;

export type RecoveryView = Infer<typeof recovery>;
