/** The controller's RPC methods and their response types. Property names are part of the peer protocol. */

import * as z from 'zod';
import {
  type AccessTable,
  type AuditedReceipt,
  type ClusterSettings,
  type ControllerCommand,
  type ControllerResult,
  type LaterPlan,
  type MemberChange,
  membersSchema,
  type PlanId,
  type PlanState,
  type PlanSummary,
  type PlanThroughput,
  type PlanWork,
  type ShardMap,
  type ShardMember,
  type ShareBy,
  type SlotBatch,
  type StoredReceipt,
  shardMapSchema,
  type Tombstone,
  type UndoBasis,
} from '../../../shardctrl/index.ts';
import { Method } from '../rpc/typed-rpc.ts';
import { defineLeaderMethod } from './leader-call.ts';

export interface MapResponse {
  readonly map: ShardMap;
  /** Ids of shards that were permanently removed. */
  readonly retired: readonly number[];
  /** The tombstones of the retired shards that had a change history. */
  readonly histories: readonly Tombstone[];
}

export interface MembersResponse {
  readonly map: ShardMap;
  readonly changes: readonly MemberChange[];
  readonly settings: ClusterSettings;
}

export interface PlanReport {
  readonly plan: PlanState | null;
  readonly batches: readonly SlotBatch[];
  /** Empty if the plan was requested by id: progress is polled often, and the history can be long. */
  readonly history: readonly PlanSummary[];
  /** Absent if there has been no plan. */
  readonly latest?: PlanId | undefined;
  /** What a reshard distributes evenly by default. Only in a report with the history. */
  readonly shareBy?: ShareBy | undefined;
}

export interface LateResponse {
  readonly lateAtMs: number;
}

export interface ProposeResponse {
  readonly result: ControllerResult;
  /** The plan that the command started or changed, if any. */
  readonly report: PlanReport | null;
}

export type PlanShards = Pick<PlanState, 'id' | 'status' | 'newShards' | 'retiring'>;

export interface ReceiptsResponse {
  /** Null if there is no such plan. */
  readonly plan: PlanState | null;
  readonly receipts: readonly StoredReceipt[];
}

/** The controller state needed to verify or undo a plan. */
export interface PlanAudit extends Pick<UndoBasis, 'target'> {
  readonly plan: PlanState | null;
  readonly running: PlanId | null;
  readonly latest: PlanId | null;
  readonly later: readonly LaterPlan[];
  /** Null until the cluster is bootstrapped. */
  readonly map: ShardMap | null;
  /** The retired shards whose replicas must be gone. Omits those that are kept for their history. */
  readonly retired: readonly { readonly shard: number; readonly members: readonly ShardMember[] }[];
}

const count = z.int().min(0);

/** Validated in full, because routing depends on it. */
const mapResponse: z.ZodType<MapResponse> = z.object({
  map: shardMapSchema,
  retired: z.array(count),
  histories: z.array(
    z.object({ shard: count, members: membersSchema, epoch: count, retiredMs: z.number(), historyEnd: count }),
  ),
});

function method<Op extends string, Shape extends z.ZodRawShape, T>(op: Op, request: Shape, value: z.ZodType<T>) {
  return defineLeaderMethod(Method.Controller, z.object({ op: z.literal(op), ...request }), value);
}

/** `z.custom` accepts anything: commands are validated when proposed, and the other values are replicated state. */
export const controllerMethods = {
  /** From `deadlineMs` on, the leader responds with its cluster time instead of proposing (see write-deadlines.ts). */
  propose: method(
    'propose',
    { command: z.custom<ControllerCommand>(), deadlineMs: z.number().optional() },
    z.custom<ProposeResponse | LateResponse>(),
  ),
  map: method('map', { epoch: z.number().nullable() }, mapResponse.nullable()),
  members: method('members', {}, z.custom<MembersResponse | null>()),
  plan: method('plan', { id: z.string().nullable(), brief: z.literal(false) }, z.custom<PlanReport>()),
  planShards: method('plan', { id: z.null(), brief: z.literal(true) }, z.custom<{ plan: PlanShards | null }>()),
  planWork: method('fast_work', {}, z.custom<PlanWork | null>()),
  receipts: method('receipts', { id: z.string(), after: count, limit: count }, z.custom<ReceiptsResponse>()),
  access: method('access', { known: z.string().nullable() }, z.custom<AccessTable | 'unchanged'>()),
  pace: method('pace', {}, z.custom<PlanThroughput | null>()),
  audit: method('audit', { plan: z.string() }, z.custom<PlanAudit>()),
  auditedReceipts: method(
    'audited_receipts',
    { plan: z.string(), first: count, limit: count },
    z.custom<readonly AuditedReceipt[]>(),
  ),
};
