/** RPC methods for taking a backup. `id` names one attempt at a cut. Property names are part of the peer protocol. */
import * as z from 'zod';
import { defineLeaderMethod } from '../../cluster/map/leader-call.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { bytes } from '../../data/list/page-reader.ts';

const count = z.int().nonnegative();
const pairs = z.array(z.tuple([count, count]).readonly()).readonly();
const outcome = { succeeded: z.union([z.boolean(), z.array(z.boolean().nullable()).readonly()]), revision: count };

/** A shard's state at the log index `index`, which is pinned on `node`. */
const sample = z.object({
  shard: count,
  node: z.string(),
  index: count,
  served: pairs,
  frozen: pairs,
  /** The handoff vector. */
  handoffs: pairs,
  /** The home shards of the transactions that are prepared here. */
  homes: z.array(count),
  /** The commit decisions that are stored here. */
  decisions: z.array(z.object({ ...outcome, participants: pairs })),
});
export type Sample = z.infer<typeof sample>;

const commits = z.array(z.object({ ...outcome, prepareIndex: count }));
const totals = z.object({ revision: count, clockMs: count, keys: count, bytes: count, digest: z.string() });

const only = z.enum(['unfinished', 'leases']).optional();

const request = <Kind extends string, Shape extends z.ZodRawShape>(kind: Kind, shape: Shape) =>
  z.object({ kind: z.literal(kind), id: z.string(), ...shape });

export const backupMethods = {
  /** Pauses the leader's proposals, unless `maxPauseMs` is 0, and pins its state. */
  pause: defineLeaderMethod(Method.Backup, request('hold', { shard: count, maxPauseMs: count }), sample),
  /** Ends the pause. Responds true if the shard has committed nothing after `index`. */
  confirm: defineMethod(Method.Backup, request('confirm', { shard: count, index: count }), z.boolean()),
  /** Sets what the pages of a view contain. Like `page`, responds null if the view is lost. */
  select: defineMethod(
    Method.Backup,
    request('select', { shard: count, index: count, slots: pairs, commits }),
    totals.nullable(),
  ),
  page: defineMethod(Method.Backup, request('page', { shard: count, cursor: bytes, only }), bytes.nullable()),
  lookUp: defineMethod(Method.Backup, request('lookup', { shard: count, keys: z.array(bytes) }), bytes.nullable()),
  /** Applies to all views of the backup on a node. A release also ends its pauses. */
  lease: defineMethod(Method.Backup, z.object({ kind: z.enum(['renew', 'release']), id: z.string() }), z.null()),
};
