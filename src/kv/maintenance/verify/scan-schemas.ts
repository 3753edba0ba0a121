/** The RPC between a verification's coordinator and the replicas. Names and tags are part of the peer protocol. */

import * as z from 'zod';
import { isSlotRanges, type SlotRanges, type SlotTotals } from '../../../shardctrl/index.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import type { CheckpointReport, RecordListing } from '../../storage/store/index.ts';

const count = z.number().int().nonnegative();
const slots = z.custom<SlotRanges>(isSlotRanges);
/** The checkpoint id, which identifies one verification of one shard. The peer protocol calls it `token`. */
const token = z.string().regex(/^[\x21-\x7e]{1,200}$/);

const prepare = z.object({
  op: z.literal('prepare'),
  token,
  shard: z.number().int().positive(),
  /** Whether to scan every record, or only the slot metadata. */
  records: z.boolean(),
  /** Slots for which the replica must hold no data. */
  gone: slots,
  bytesPerS: z.number().positive(),
  giveUpMs: z.number().positive(),
  /** A scheduled scan yields to other work. */
  scheduled: z.boolean(),
});
export type PrepareRequest = z.infer<typeof prepare>;

const scanRequestSchema = z.discriminatedUnion('op', [
  prepare,
  /** Requests the status. `index` is the checkpoint's log index, once known. */
  z.object({ op: z.literal('look'), token, index: count.nullable() }),
  /** Resets the idle timeout. */
  z.object({ op: z.literal('keep'), token }),
  z.object({ op: z.literal('slots'), token, block: count.max(63) }),
  z.object({ op: z.literal('list'), token, slots }),
  z.object({ op: z.literal('release'), token }),
]);
export type ScanRequest = z.infer<typeof scanRequestSchema>;

const sums: z.ZodType<SlotTotals> = z.object({
  keys: count,
  bytes: count,
  digest: z.string(),
  idempotencyRecords: count,
});

const bytes = z.instanceof(Uint8Array);

const report: z.ZodType<CheckpointReport> = z.object({
  index: count,
  stateHash: z.string(),
  served: slots,
  blocks: z.array(sums).nullable(),
  findings: z.array(
    z.object({
      kind: z.enum(['rotten', 'records', 'index', 'state', 'remains', 'unreadable']),
      slots,
      key: bytes.nullable(),
      detail: z.string(),
    }),
  ),
  findingCount: count,
  odd: slots,
});

const listing: z.ZodType<RecordListing> = z.object({
  records: z.array(
    z.object({
      slot: count,
      key: bytes,
      token: z.string(),
      state: z.enum(['present', 'rotten', 'unlisted', 'missing']),
      revision: count,
      digest: z.string(),
    }),
  ),
  complete: z.boolean(),
});

const scanResponseSchema = z.discriminatedUnion('kind', [
  /** The checkpoint id was never prepared on this node, or has been released. */
  z.object({ kind: z.literal('unknown') }),
  z.object({ kind: z.literal('ready') }),
  /** `by` is the checkpoint id of the scan that occupies the node, or names other work that has priority. */
  z.object({ kind: z.literal('busy'), by: z.string() }),
  z.object({ kind: z.literal('waiting'), applied: count }),
  /** `keys` and `bytes` are expected totals. `read` counts record bytes; `pages` also shows progress on other rows. */
  z.object({
    kind: z.literal('reading'),
    index: count,
    keys: count,
    bytes: count,
    read: count,
    pages: count,
  }),
  z.object({ kind: z.literal('read'), keys: count, bytes: count, report }),
  z.object({ kind: z.literal('slots'), slots: z.array(sums) }),
  z.object({ kind: z.literal('listing') }),
  z.object({ kind: z.literal('listed'), listing }),
  z.object({ kind: z.literal('failed'), detail: z.string() }),
]);
export type ScanResponse = z.infer<typeof scanResponseSchema>;

export const scanMethod = defineMethod(Method.View, scanRequestSchema, scanResponseSchema);
