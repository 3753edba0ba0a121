/** Routes for verifications: background runs that compare replicas and check the receipts of a plan. */
import * as z from 'zod';
import { SLOT_COUNT } from '../../../shardctrl/model/slot-ranges.ts';
import type { Routes } from './route.ts';
import { component, type Infer, keyEncoding, shardId, strings, timestamp } from './schemas.ts';

const request = z.strictObject({
  shards: z
    .array(shardId)
    .min(1)
    .max(SLOT_COUNT)
    .refine((shards) => new Set(shards).size === shards.length, 'a shard is named twice')
    .meta({ uniqueItems: true })
    .optional()
    .transform((shards) => shards ?? [])
    .describe('Shards whose records are read; default: all, or none if `plan` is given'),
  plan: z
    .string()
    .min(1)
    .max(64)
    .optional()
    .transform((plan) => plan ?? null)
    .describe('A plan whose receipts are checked; 409 while any plan is running'),
  mib_per_s: z.int().min(1).max(1_024).default(8).describe('Read rate limit of each node'),
  give_up_ms: z.int().min(1_000).max(86_400_000).default(21_600_000).describe('Time limit for scanning a replica'),
  repair: z
    .boolean()
    .optional()
    .describe('Rebuild a replica that differs from an agreeing majority of its shard; at most one per shard'),
});

const WITHIN_REPLICA = ['rotten', 'records', 'index', 'state', 'remains', 'unreadable'] as const;
const BETWEEN_REPLICAS = ['replicas', 'record'] as const;

const difference = component('Difference', {
  kind: z
    .enum([...WITHIN_REPLICA, ...BETWEEN_REPLICAS, 'owner', 'receipt', 'more'])
    .describe(
      [
        'rotten, unreadable: the data of a replica is corrupt or cannot be read',
        'records, index, state: the records, indexes or metadata of a replica contradict each other',
        'remains: a replica holds data that its shard does not own and that is not awaiting cleanup',
        'replicas, record: replicas differ, overall or in one record',
        'owner: a shard disagrees with the map',
        'receipt: a receipt of the plan fails its check',
        'more: further differences were omitted',
      ].join('; '),
    ),
  nodes: strings,
  slots: z.string().nullable(),
  key: z.string().nullable(),
  key_encoding: keyEncoding.nullable(),
  detail: z.string(),
});

const replica = z.object({
  node: z.string(),
  state: z.enum(['waiting', 'reading', 'read', 'unanswered', 'failed']),
  detail: z.string().nullable().describe('Why the replica has not been read'),
  index: z.int().nullable(),
  state_hash: z.string().nullable(),
  keys: z.int().nullable(),
  bytes: z.int().nullable(),
  read_bytes: z.int(),
});

const repair = z.discriminatedUnion('state', [
  component('StartedRepair', {
    state: z.literal('started'),
    node: z.string(),
    epoch: z.int().describe('Cluster status from this epoch on lists the rebuild until it ends'),
  }),
  component('FailedRepair', { state: z.literal('failed'), reason: z.string() }),
]);

const shard = component('VerifiedShard', {
  id: z.string(),
  scope: z.enum(['records', 'slots']).describe('slots: only the slot counters and digests are compared'),
  state: z.enum(['waiting', 'preparing', 'reading', 'comparing', 'done']),
  index: z.int().nullable().describe('The log index at which the replicas are compared'),
  replicas: z.array(replica),
  differences: z.array(difference),
  repair: repair.optional().describe('Present if a repair was requested and the shard has differences'),
});

const plan = component('VerifiedPlan', {
  id: z.string(),
  state: z.string(),
  receipts: z.int(),
  checked: z.int().describe('Receipts checked so far'),
  keys: z.int(),
  bytes: z.int(),
  differences: z.array(difference),
  unchecked: strings.describe('Checks that could not be made'),
});

const summary = z.object({
  id: z.string(),
  state: z.enum(['running', 'done', 'cancelled', 'failed']),
  result: z
    .enum(['clean', 'differences', 'incomplete'])
    .nullable()
    .describe('incomplete: no differences, but not everything was compared; null: not known yet'),
  started: timestamp,
});

const verification = component('Verification', {
  ...summary.shape,
  reason: z.string().optional(),
  ended: timestamp.nullable(),
  mib_per_s: z.int(),
  shards: z.array(shard),
  plan: plan.nullable(),
});

const verifications = component('Verifications', {
  runs: z.array(summary).describe('Without scheduled verifications. Each node keeps its last 20 until it restarts'),
  silent: strings.describe('Nodes that did not respond'),
});

const shardResult = z.enum(['clean', 'differences', 'incomplete', 'pending']);

export const verificationStatus = component('VerificationStatus', {
  every: z.string().nullable().describe('The setting verify_every'),
  result: shardResult.describe('The worst result of any shard; pending: a shard has not been verified yet'),
  ended: timestamp.nullable().describe('When the latest verification of a shard ended'),
  age_s: z.int().nullable().describe('Seconds since `ended`'),
  oldest: timestamp.describe('Every shard has been fully compared, or added to the schedule, since this time'),
  overdue: z.boolean().describe('A shard is late by a whole interval, and by at least an hour'),
  shards: z.object({ clean: z.int(), differences: z.int(), incomplete: z.int(), pending: z.int() }),
  problems: z
    .array(z.object({ shard: z.string(), result: shardResult, detail: z.string() }))
    .describe('Up to 20 shards with differences or an incomplete result, in that order'),
  last_rebuild: z
    .object({ shard: z.string(), node: z.string(), started: timestamp })
    .nullable()
    .describe('The latest rebuild that a verification has started'),
});

/** A detail can also hold key bytes or an idempotency key, even where `key` is null. */
const WITHHELD = { key: null, key_encoding: null, detail: 'details need the admin role' };

const withoutKeys = (view: VerifyView): VerifyView => ({
  ...view,
  shards: view.shards.map((each) => ({
    ...each,
    differences: each.differences.map((found) => ({ ...found, ...WITHHELD })),
  })),
});

const params = z.object({ id: z.string() });

export const verificationRoutes = {
  verify: {
    method: 'POST',
    path: '/v1/admin/verify',
    summary: 'Start a verification',
    permission: 'admin',
    audit: 'body',
    body: request,
    response: verification,
    status: 202,
    location: ({ id }: VerifyView) => `/v1/admin/verify/${encodeURIComponent(id)}`,
  },
  verifications: {
    method: 'GET',
    path: '/v1/admin/verify',
    summary: 'List recent verifications, newest first',
    permission: 'monitor',
    response: verifications,
  },
  verification: {
    method: 'GET',
    path: '/v1/admin/verify/{id}',
    summary: 'Get the progress and findings of a verification',
    permission: 'monitor',
    params,
    response: verification,
    redact: withoutKeys,
  },
  cancelVerification: {
    method: 'POST',
    path: '/v1/admin/verify/{id}/cancel',
    summary: 'Cancel a verification (idempotent)',
    permission: 'admin',
    params,
    response: verification,
  },
} as const satisfies Routes;

export type VerificationStatus = Infer<typeof verificationStatus>;
export type VerifyRequest = Infer<typeof request>;
export type VerifyDifference = Infer<typeof difference>;
export type VerifyReplicaView = Infer<typeof replica>;
export type VerifyShardView = Infer<typeof shard>;
export type VerifyPlanView = Infer<typeof plan>;
export type VerifySummary = Infer<typeof summary>;
export type VerifyView = Infer<typeof verification>;
export type VerifyRunsView = Infer<typeof verifications>;
export type VerifyRepair = Infer<typeof repair>;
