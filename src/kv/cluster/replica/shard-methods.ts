/** RPC methods for slot migration and shard queries. Property names are part of the peer protocol. */

import * as z from 'zod';
import {
  type CutoverResponse,
  SLOT_COUNT,
  type SlotCommand,
  type SlotRanges,
  type SlotResponse,
} from '../../../shardctrl/index.ts';
import { COMMAND_HEAD_BYTES } from '../../storage/store/index.ts';
import { defineLeaderMethod } from '../map/leader-call.ts';
import { defineMethod, Method, type RequestOf } from '../rpc/typed-rpc.ts';

const slot = z
  .number()
  .int()
  .min(0)
  .max(SLOT_COUNT - 1);
export const slots: z.ZodType<SlotRanges> = z.array(z.tuple([slot, slot]));
const count = z.number().int().nonnegative();
const digest = z.string().regex(/^[0-9a-f]{32}$/);
const totals = z.object({ keys: count, bytes: count, digest, idempotencyRecords: count });

const move = { move: count, slots };
const round = { ...move, round: count };
const position = z.tuple([count, count]);
const handoff = z.object({ freeze: position, inherited: z.array(position) });

const child = z.object({ id: count, members: z.array(z.object({ node: z.string(), replica: count })).readonly() });

const slotCommand: z.ZodType<SlotCommand> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('begin_export'), ...move, child: child.optional() }),
  z.object({ kind: z.literal('freeze'), ...round }),
  z.object({ kind: z.literal('install'), ...round, digest, revision: count, clockMs: z.number(), handoff }),
  z.object({ kind: z.literal('fence'), ...round }),
  z.object({ kind: z.literal('thaw'), ...round }),
  z.object({ kind: z.literal('abort_import'), ...move }),
  z.object({ kind: z.literal('unfreeze'), ...move }),
  z.object({ kind: z.literal('release'), ...move, install: position.optional() }),
]);

const frozen = totals.extend({ revision: count, clockMs: z.number(), index: count });
const installed = z.object({ kind: z.literal('installed'), index: count, totals });

const slotResponse: z.ZodType<SlotResponse> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('ok') }),
  z.object({ kind: z.literal('frozen'), receipt: frozen }),
  installed,
  z.object({ kind: z.literal('aborted') }),
  z.object({ kind: z.literal('undone') }),
  z.object({ kind: z.literal('thawed') }),
  z.object({ kind: z.literal('ended') }),
  z.object({ kind: z.literal('stale') }),
  z.object({ kind: z.literal('round_over') }),
  z.object({ kind: z.literal('mismatch'), totals }),
  z.object({ kind: z.literal('busy') }),
]);

const slotRequest = z.object({ shard: count, command: slotCommand });
const command = z.instanceof(Uint8Array).refine((bytes) => bytes.length >= COMMAND_HEAD_BYTES);
/** A page, an install, or a page followed by an install. */
const pageRequest = z.object({ shard: count, commands: z.array(command).min(1).max(2) });
/** `issuer` names a leader and its term. */
const changeCursor = z.object({ issuer: z.string().max(300), sequence: count });
const copyRequest = z.object({
  from: count,
  to: count,
  ...move,
  since: changeCursor.nullable(),
  maxRate: z.number().min(1).nullable(),
  cursor: z.base64().nullable(),
  throttled: z.boolean(),
  minRowsPerS: count.optional(),
  writeDelayMs: count,
  timeoutMs: z.number(),
});
const cutoverRequest = z.object({
  from: count,
  to: count,
  ...round,
  since: changeCursor,
  maxPauseMs: z.number().positive(),
});
export type CopyRequest = z.infer<typeof copyRequest>;

const scan = z.object({ cursor: z.base64().nullable(), keys: count, bytes: count, totalBytes: count });
const copyResponse = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('copied'),
    records: count,
    bytes: count,
    changeCursor,
    left: count,
    leftBytes: count,
    scan: scan.optional(),
  }),
  z.object({ kind: z.literal('rejected'), reason: slotResponse }),
]);
const cutoverResponse: z.ZodType<CutoverResponse> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('installed'), frozen, installed, pauseMs: z.number().nullable() }),
  z.object({ kind: z.literal('late'), frozen, changeCursor }),
  z.object({ kind: z.literal('mismatch'), frozen, totals }),
  z.object({ kind: z.literal('rejected'), shard: count, reason: slotResponse }),
]);

const splitStepRequest = z.object({ step: z.enum(['prepare', 'fork']), from: count, to: count, replica: count });

const stats = z.array(z.object({ slot: count, keys: count, bytes: count }));

function query<Kind extends string, Shape extends z.ZodRawShape, T>(kind: Kind, request: Shape, value: z.ZodType<T>) {
  return defineLeaderMethod(Method.ShardQuery, z.object({ kind: z.literal(kind), shard: count, ...request }), value);
}

/** All of these are safe to retry. */
export const shardMethods = {
  slotCommand: defineLeaderMethod(Method.SlotCommand, slotRequest, slotResponse),
  page: defineLeaderMethod(Method.Page, pageRequest, slotResponse),
  copy: defineLeaderMethod(Method.Copy, copyRequest, copyResponse),
  cutOver: defineLeaderMethod(Method.CutOver, cutoverRequest, cutoverResponse),
  /** Sent to every member; see `ShardPort.splitStep`. */
  splitStep: defineMethod(Method.SplitStep, splitStepRequest, z.boolean().nullable()),
  stats: query('stats', { slots }, stats),
  purged: query('purged', { slots }, z.boolean()),
  ready: query('ready', { level: count.optional() }, z.literal(true)),
  /** Returns the slots that the shard serves, or none while its read-only prefixes are older than `epoch`. */
  readOnly: query('read_only', { epoch: count }, slots),
  /** Appends a verification checkpoint and returns its index. Of several with one id (`token`), the first counts. */
  mark: query('mark', { token: z.string().regex(/^[\x21-\x7e]{1,200}$/) }, count),
  /** Broadcast to all nodes after a cutover; see `ShardMapCache.hintOwner`. */
  ownershipHint: defineMethod(Method.OwnershipHint, z.object({ shard: count, slots, epoch: count }), z.literal(true)),
};

export type OwnershipHint = RequestOf<typeof shardMethods.ownershipHint>;
