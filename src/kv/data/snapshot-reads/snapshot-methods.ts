/** The RPC methods that confirm snapshot reads and set write barriers. Property names are part of the peer protocol. */
import * as z from 'zod';
import { BARRIER_SCOPES, type KeyMatcher } from '../../cluster/executor/held-writes.ts';
import { slots } from '../../cluster/replica/shard-methods.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { isInRanges } from '../../storage/store/index.ts';

export const nameRangeSchema = z.object({ start: z.string(), end: z.string() });
/** A range or a set of keys, in the form of `LockKey.name`. A set can have further ranges from feature level 5 on. */
const selection = z.union([
  nameRangeSchema,
  z.object({ names: z.array(z.string()), ranges: z.array(nameRangeSchema).optional() }),
]);
export type Selection = z.infer<typeof selection>;

export function matcherOf(keys: Selection): KeyMatcher {
  if (!('names' in keys)) return (name) => name >= keys.start && name < keys.end;
  const [names, ranges = []] = [new Set(keys.names), keys.ranges];
  return (name) => names.has(name) || isInRanges(ranges, name);
}

/** Why a read must be repeated. `forgotten`: the replica no longer has the changes since the read. */
export const CONFLICTS = ['written', 'locked', 'expired', 'moved', 'forgotten'] as const;
export type Conflict = (typeof CONFLICTS)[number];

const verdict = z.object({ conflict: z.enum(CONFLICTS).nullable(), clockMs: z.number() });
/** The reader compares `clockMs`, the shard's clock, with the expiry times that it has read. */
export type Verdict = z.infer<typeof verdict>;

export function snapshotMethod<Kind extends string, Shape extends z.ZodRawShape, T>(
  kind: Kind,
  request: Shape,
  value: z.ZodType<T>,
) {
  return defineMethod(Method.Snapshot, z.object({ kind: z.literal(kind), ...request }), value);
}

export const snapshotMethods = {
  /** The response is null if the replica passed no read barrier. */
  confirm: snapshotMethod(
    'confirm',
    { shard: z.number(), index: z.number(), selection, slots, timeoutMs: z.number() },
    verdict.nullable(),
  ),
  /** Responds once the writes that were in flight have ended, or after `drainMs`. */
  setBarrier: snapshotMethod(
    'hold',
    {
      reader: z.string(),
      scope: z.enum(BARRIER_SCOPES),
      selection,
      shards: z.array(z.number()),
      drainMs: z.number(),
      durationMs: z.number(),
      roundMs: z.number(),
    },
    z.null(),
  ),
  /** Responds once earlier reservations and the writes in flight have ended, with true if there were such reservations. */
  reserve: snapshotMethod(
    'reserve',
    { reader: z.string(), names: z.array(z.string()), shards: z.array(z.number()), durationMs: z.number() },
    z.boolean(),
  ),
  release: snapshotMethod('release', { reader: z.string() }, z.null()),
};
