/** The RPC methods of snapshots. Property names are part of the peer protocol. */
import * as z from 'zod';
import { slots } from '../../cluster/replica/shard-methods.ts';
import { nameRangeSchema, snapshotMethod } from '../snapshot-reads/snapshot-methods.ts';

const ranges = z.array(nameRangeSchema);

/** A view, and how to read it. `clockMs` determines which keys have expired. */
export const viewSchema = z.object({ id: z.string(), clockMs: z.number() });
export type ViewReference = z.infer<typeof viewSchema>;

/** `position` is the result of `positionOf` when the view was pinned. */
const part = z.object({ shard: z.number(), node: z.string(), slots, view: viewSchema, position: z.string() });
export type SnapshotPart = z.infer<typeof part>;

/** Each slot of the ranges belongs to exactly one part. */
const snapshot = z.object({ ranges, parts: z.array(part) });
export type PinnedSnapshot = z.infer<typeof snapshot>;

const pinned = z.object({
  kind: z.literal('pinned'),
  served: slots,
  /** The result of `SnapshotService.mark`. */
  index: z.number(),
  /** The result of `positionOf`. */
  position: z.string(),
  clockMs: z.number(),
  /** No key of the view expires between `clockMs` and this time. Null if none expires at all. */
  nextExpiryMs: z.number().nullable(),
  /** No key of the ranges was locked, so the view needs no confirmation if it is the only one. */
  isSettled: z.boolean(),
});
/** See `SnapshotService.isStuck`. */
const locked = z.object({ kind: z.enum(['stuck', 'contended']) });

const action = z.union([z.enum(['read', 'renew']), z.object({ releasedBy: z.string() })]);
export type SnapshotAction = z.infer<typeof action>;

export const viewMethods = {
  /** Pins a replica's present state. The response is null if the replica cannot do that now. */
  pin: snapshotMethod(
    'pin',
    { shard: z.number(), id: z.string(), client: z.string(), ranges, timeoutMs: z.number() },
    z.union([pinned, locked]).nullable(),
  ),
  /** Renews or releases views. */
  lease: snapshotMethod('lease', { ids: z.array(z.string()), isKept: z.boolean() }, z.null()),
  /** Goes to the node that has opened the snapshot. The response is the snapshot, or the reason why it has expired. */
  use: snapshotMethod('use', { id: z.string(), action }, z.union([snapshot, z.string()])),
};
