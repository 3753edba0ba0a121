/** Routes that start, inspect and control plans. A plan is a set of slot moves between shards. */
import * as z from 'zod';
import { SLOT_COUNT } from '../../../shardctrl/model/slot-ranges.ts';
import {
  LATENCY_BEFORE_PLAN_S,
  MAX_CLUSTER_SHARDS,
  MAX_PLAN_LATENCY_MS,
  MAX_WEIGHT,
  MIN_WEIGHT,
  RESHARD_METHODS,
  SHARE_BY,
} from '../limits/cluster-limits.ts';
import type { Routes } from './route.ts';
import {
  boundedArray,
  component,
  type Infer,
  integerIn,
  nodeIds,
  shardId,
  slotRanges,
  strings,
  timestamp,
} from './schemas.ts';

const shareBy = z.enum(SHARE_BY).describe('The quantity to distribute evenly');

const fast = z.boolean().describe("Work at full speed, whatever it does to the clients' latency; includes the cleanup");

const maxLatencyMs = z
  .int()
  .min(1)
  .max(MAX_PLAN_LATENCY_MS)
  .describe("The clients' p99 that the plan and its cleanup may cause, in place of the nodes' throttle.latency_ms");

const maxRateBytes = z.int().min(1_024);

interface LatencyChoice {
  readonly fast?: boolean | undefined;
  readonly max_latency_ms?: number | undefined;
}

const oneLatencyChoice = z.refine<LatencyChoice>(({ fast, max_latency_ms }) => !fast || max_latency_ms === undefined, {
  path: ['max_latency_ms'],
  error: 'cannot be combined with fast, which means no latency limit',
});

const planFields = {
  dry_run: z.boolean().default(false).describe('Return the plan without starting it'),
  if_layout: z
    .string()
    .min(1)
    .max(255)
    .optional()
    .describe('The `layout` of a dry run. If the cluster has changed since, nothing starts and the response is 409'),
  max_pause_ms: z
    .int()
    .min(1)
    .max(3_600_000)
    .optional()
    .describe('Target for the time that a slot is frozen, not a hard limit. Default: 50, or more if commits are slow'),
  max_rate_bytes: maxRateBytes.optional().describe('Copy rate limit, in bytes per second; splits copy nothing'),
  max_latency_ms: maxLatencyMs.optional(),
  fast: fast
    .optional()
    .describe('No latency limit for the plan and its cleanup. Cannot be combined with max_latency_ms'),
};

export const planRequest = z.strictObject(planFields).check(oneLatencyChoice);

const speedRequest = z
  .strictObject({
    fast: fast
      .optional()
      .describe(
        "true: no latency limit; false: that of the nodes. Replaces the plan's own latency limit, and keeps its copy limit",
      ),
    max_latency_ms: maxLatencyMs
      .optional()
      .describe("The clients' p99 that the plan and its cleanup may cause. Ends `fast`"),
    max_rate_bytes: maxRateBytes.nullable().optional().describe('Copy rate limit, in bytes per second; null lifts it'),
  })
  .check(oneLatencyChoice)
  .refine((body) => Object.values(body).some((value) => value !== undefined), {
    path: ['fast'],
    error: 'is required unless max_latency_ms or max_rate_bytes is given',
  });

const planMethod = z
  .enum(RESHARD_METHODS)
  .optional()
  .describe('auto (default): split where possible; copy: never split. A split that is retried gets a new shard id');

const reshardRequest = z
  .strictObject({
    shards: z
      .int()
      .min(1)
      .max(SLOT_COUNT)
      .optional()
      .describe('Up to 1,024. Default: as many as now. Without this field, `by` and `weights`, no slot moves'),
    replicas: z.int().min(1).max(99).optional().describe('Replicas of every shard that is not excluded: 2 to 7'),
    ...planFields,
    method: planMethod,
    by: shareBy
      .optional()
      .describe(
        'The quantity to distribute evenly; default: as in the last reshard, and at first slots. keys and bytes need every affected shard to respond',
      ),
    weights: z
      .record(shardId, z.number().min(MIN_WEIGHT).max(MAX_WEIGHT))
      .optional()
      .describe('Relative shard sizes, kept until changed'),
    exclude_shards: boundedArray(shardId, MAX_CLUSTER_SHARDS).optional().describe('Shards whose slots do not change'),
    exclude_nodes: nodeIds.optional().describe('Nodes that receive no new replica'),
  })
  .check(oneLatencyChoice)
  .refine(
    ({ shards, replicas, by, weights = {} }) => (shards ?? replicas ?? by ?? Object.keys(weights)[0]) !== undefined,
    {
      path: ['shards'],
      error: 'is required unless replicas, by or weights is given',
    },
  );

const undoRequest = z.strictObject({ ...planFields, method: planMethod }).check(oneLatencyChoice);

const moveRequest = z
  .strictObject({
    slots: z.string().regex(/^\d{1,5}(-\d{1,5})?(,\d{1,5}(-\d{1,5})?)*$/, 'must be slot ranges such as "0-99,200"'),
    to: shardId,
    ...planFields,
  })
  .check(oneLatencyChoice);

const slotSet = component('SomeSlots', { slots: slotRanges, slot_count: z.int() });

const moveEnding = component('Ending', {
  outcome: z
    .enum(['undone', 'undoing', 'forward'])
    .describe('undoing: rolling back; forward: some slots stay at the destination; undone: all are at the source'),
  forward: slotSet,
  undoing: slotSet,
  undone: slotSet,
  not_begun: slotSet,
  why: z.string(),
});

const method = z
  .enum(['split', 'copy'])
  .describe("split: the destination starts from a checkpoint of the source's files");

const move = component('Move', {
  id: z.string(),
  ...slotSet.shape,
  from: z.string(),
  to: z.string(),
  method,
  phase: z.string(),
  keys: z.int().nullable().describe('Copied so far, including unfinished batches; likewise `bytes`'),
  bytes: z.int().nullable(),
  rate: z.number().nullable().describe('Keys per second since the move started, while it runs'),
  eta_ms: z.int().nullable(),
  pause_ms: z.int().nullable().describe('The longest freeze of any of its slots so far'),
  checksum: z.string().nullable(),
  ending: moveEnding.optional().describe('Where its slots end up, if the plan was cancelled or failed'),
});

const placement = component('Place', {
  node: z.string(),
  zone: z.string().nullable(),
  host: z.string().nullable(),
  leads: z.boolean(),
});

const newShard = z.object({
  id: z.string(),
  members: strings,
  placement: z.array(placement).optional().describe('Dry runs only'),
});

const replicaChange = component('ReplicaChange', {
  shard: z.string(),
  before: strings,
  after: strings.describe('The expected members; once done, the actual ones'),
  phase: z
    .enum(['planned', 'waiting', 'changing', 'done', 'failed', 'cancelled', 'unknown'])
    .describe(
      'A change that has begun goes on after its plan has stopped. unknown: that happened below feature level 6, which does not record the outcome',
    ),
});

/** Keys and bytes are as of planning, or null if unknown. */
const shardBalance = component('Balance', {
  shard: z.string(),
  weight: z.number(),
  weight_before: z.number().optional().describe('Dry runs only'),
  excluded: z.boolean(),
  slots_before: z.int(),
  slots_after: z.int(),
  keys_before: z.int().nullable(),
  keys_after: z.int().nullable(),
  bytes_before: z.int().nullable(),
  bytes_after: z.int().nullable(),
});

/** The numbers are null if slot statistics are unavailable. */
const predicted = component('Predicted', {
  time_ms: z.int().nullable().describe('The expected duration, without the cleanup'),
  time_ms_min: z.int().nullable().describe('The duration if the clients leave enough capacity'),
  time_ms_max: z.int().nullable().describe('The duration on a slow or busy cluster'),
  pause_ms: z.int().nullable().describe('The typical freeze of a slot'),
  pause_ms_max: z.int().nullable(),
  batches: z.int().nullable(),
  basis: z.enum(['measured', 'defaults']).describe('measured: based on the receipts of an earlier plan'),
  from: z.string().describe('The assumptions behind the estimate'),
});

export const replicaCleanup = component('ReplicaCleanup', {
  shard: z.string(),
  node: z.string(),
  phase: z
    .enum(['deleting', 'compacting', 'retained'])
    .describe('retained: the shard has retired, and is dropped whole when its watch history expires'),
  bytes: z.int().describe('The uncompressed size of the moved data'),
});

const cleanup = component('Cleanup', {
  state: z.enum(['running', 'retained', 'done']).describe('retained: only replicas of retired shards remain'),
  replicas: z.array(replicaCleanup).describe('The replicas that still store data moved by this or an earlier plan'),
  unreachable: strings.describe('Nodes that did not respond. Those that are down do not affect the state'),
});

const latency = component('Latency', {
  requests: z.int(),
  p99_ms: z.number().nullable().describe('Up to 9 % too high. Null without requests; the maximum with fewer than 100'),
  max_ms: z.number().nullable(),
});

const clientLatency = component('ClientLatency', {
  before: latency.describe(`Requests on keys that arrived in the ${LATENCY_BEFORE_PLAN_S} s before the plan`),
  during: latency.describe(
    'Those that arrived between its start and its end, without the cleanup. Includes failures and waits for a cutover',
  ),
  missing_nodes: strings.describe('Nodes that did not respond, or that have started since the plan did'),
});

const history = z.array(component('PlanSummary', { id: z.string(), state: z.string(), created: timestamp }));

export const plan = component('Plan', {
  id: z.string(),
  state: z
    .enum(['planned', 'running', 'paused', 'done', 'failed', 'cancelled'])
    .describe(
      'planned: not started; done: the sources have also given up their copies, and retired shards have left the map',
    ),
  reason: z.string().optional().describe('Why the plan failed or was cancelled'),
  cause: z.string().optional().describe('Why a rebalancing plan, an automatic split or an undo was started'),
  undoes: z.string().optional().describe('The plan that this one undoes. Undo it again to finish an undo that stopped'),
  created: timestamp,
  ended: timestamp.optional(),
  max_pause_ms: z.int().optional(),
  adaptive_pause: z.boolean().optional().describe('The pause target rises above max_pause_ms if commits are slow'),
  max_rate_bytes: z.int().optional(),
  max_latency_ms: z.int().optional().describe("Present while the plan has its own limit on the clients' p99"),
  fast: z.boolean().optional().describe('Present while the latency target is lifted for this plan'),
  eta_ms: z.int().optional().describe('The time until all slots have moved, at the measured rate; only while copying'),
  eta_ms_min: z.int().optional(),
  eta_ms_max: z.int().optional(),
  moves: z.array(move),
  batches_in_flight: z.int().optional().describe('These finish even if the plan is paused; absent from dry runs'),
  serving: z.boolean().optional().describe('All slots are served by their new owners; absent from dry runs'),
  cleanup: cleanup.optional().describe('The reclamation of disk space; only for the latest plan, once it has ended'),
  longest_pause_ms: z.int().nullable().optional().describe('The longest freeze of any slot; absent from dry runs'),
  client_latency: clientLatency
    .optional()
    .describe(
      'Measured in the nodes, without watches; a batch is one request. Only in GET responses, until all nodes have restarted',
    ),
  shares: z
    .record(z.string(), z.number())
    .optional()
    .describe(
      'The resulting slot count of each shard. After a failure or cancellation, this field, new_shards, retired_shards, balance and warnings describe what the plan has reached',
    ),
  new_shards: z.array(newShard).optional(),
  replica_changes: z.array(replicaChange).optional().describe('Shards that are resized, or relocated after a split'),
  retired_shards: strings.optional(),
  warnings: strings.optional(),
  history: history.optional().describe('The plans that are kept, newest first; only in GET /v1/admin/reshard'),
  by: shareBy.optional(),
  excluded_shards: strings.optional(),
  excluded_nodes: strings.optional(),
  balance: z.array(shardBalance).optional(),
  layout: z
    .string()
    .optional()
    .describe('Dry runs only. Opaque; send it as `if_layout` to start this plan. Absent below feature level 5'),
  predicted: predicted.optional().describe('Dry runs only'),
});

/** Records that source and destination held the same data when a batch of slots changed owner. */
const receipt = component('Receipt', {
  number: z.int().describe('Position within the plan, from 1'),
  move: z.string(),
  from: z.string(),
  to: z.string(),
  method,
  ...slotSet.shape,
  keys: z.int(),
  bytes: z.int(),
  idempotency_records: z.int(),
  source_checksum: z.string(),
  destination_checksum: z.string(),
  freeze_index: z.int().describe("Index in the source's log"),
  install_index: z.int().describe("Index in the destination's log"),
  revision: z.string().describe("The source's revision at the freeze"),
  epoch: z.int().describe('The first epoch in which the destination owns the slots'),
  pause_ms: z.number().nullable(),
});

const receipts = component('Receipts', {
  id: z.string(),
  receipts: z.array(receipt),
  next: z.int().optional().describe('The value of `after` for the next page, if there is one'),
});

/** The response of every route that starts a plan. */
export const startsPlan = {
  response: plan,
  status: 202,
  location: ({ id }: PlanView) => `/v1/admin/reshard/${encodeURIComponent(id)}`,
  isPreview: ({ state }: PlanView) => state === 'planned',
} as const;

const params = z.object({ id: z.string() });

const UNDO_CONFLICT = 'A plan has not ended, the layout is no longer kept, or the upgrade is not finalized';

export const planRoutes = {
  reshard: {
    method: 'POST',
    path: '/v1/admin/reshard',
    summary: 'Plan and start a reshard',
    permission: 'admin',
    audit: 'body',
    body: reshardRequest,
    ...startsPlan,
  },
  move: {
    method: 'POST',
    path: '/v1/admin/move',
    summary: 'Move slots to a shard',
    permission: 'admin',
    audit: 'body',
    body: moveRequest,
    ...startsPlan,
  },
  plans: {
    method: 'GET',
    path: '/v1/admin/plans',
    summary: 'List the plans, newest first',
    permission: 'monitor',
    response: component('Plans', { plans: history }),
  },
  latestPlan: {
    method: 'GET',
    path: '/v1/admin/reshard',
    summary: 'Get the latest plan and the plan history',
    permission: 'monitor',
    response: plan,
  },
  // Paths are matched in this order, so `{id}` would take `undo` for the ID of a plan.
  undoLatestPlan: {
    method: 'POST',
    path: '/v1/admin/reshard/undo',
    summary: 'Undo the latest plan, or finish it if it is an undo that was cancelled or has failed',
    permission: 'admin',
    audit: 'body',
    body: undoRequest,
    ...startsPlan,
    errors: { 404: 'There has been no plan', 409: UNDO_CONFLICT },
  },
  plan: {
    method: 'GET',
    path: '/v1/admin/reshard/{id}',
    summary: 'Get a plan',
    permission: 'monitor',
    params,
    response: plan,
  },
  receipts: {
    method: 'GET',
    path: '/v1/admin/reshard/{id}/receipts',
    summary: "List the receipts of a plan's completed batches, oldest first",
    permission: 'monitor',
    params,
    query: z.object({
      after: integerIn(0).default(0).describe('The number of receipts to skip'),
      limit: integerIn(1, 1_000).default(1_000),
    }),
    response: receipts,
  },
  pausePlan: {
    method: 'POST',
    path: '/v1/admin/reshard/{id}/pause',
    summary: 'Pause a plan; batches in flight finish',
    permission: 'admin',
    params,
    response: plan,
  },
  resumePlan: {
    method: 'POST',
    path: '/v1/admin/reshard/{id}/resume',
    summary: 'Resume a paused plan',
    permission: 'admin',
    params,
    response: plan,
  },
  setPlanSpeed: {
    method: 'PUT',
    path: '/v1/admin/reshard/{id}/speed',
    summary: 'Change the latency limit or the copy rate limit of the latest plan and its cleanup',
    permission: 'admin',
    audit: 'body',
    params,
    body: speedRequest,
    response: plan,
  },
  cancelPlan: {
    method: 'POST',
    path: '/v1/admin/reshard/{id}/cancel',
    summary: 'Cancel a plan; installed slots stay at their destination and the rest are rolled back',
    permission: 'admin',
    params,
    response: plan,
  },
  undoPlan: {
    method: 'POST',
    path: '/v1/admin/reshard/{id}/undo',
    summary: 'Start a plan that restores the layout from before a plan that has ended',
    permission: 'admin',
    audit: 'body',
    params,
    body: undoRequest,
    ...startsPlan,
    errors: { 409: UNDO_CONFLICT },
  },
} as const satisfies Routes;

export type PlanAction = 'pause' | 'resume' | 'cancel';
export type PlanRequest = Infer<typeof planRequest>;
export type ReshardRequest = Infer<typeof reshardRequest>;
export type UndoRequest = Infer<typeof undoRequest>;
export type PlanView = Infer<typeof plan>;
export type CleanupView = Infer<typeof cleanup>;
export type LatencyView = Infer<typeof latency>;
export type ClientLatencyView = Infer<typeof clientLatency>;
export type PlanMoveView = Infer<typeof move>;
export type MoveEndingView = Infer<typeof moveEnding>;
export type NewShardView = Infer<typeof newShard>;
export type ShardBalanceView = Infer<typeof shardBalance>;
export type PredictedView = Infer<typeof predicted>;
export type ReceiptView = Infer<typeof receipt>;
export type ReceiptsView = Infer<typeof receipts>;
