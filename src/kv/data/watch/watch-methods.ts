/** RPC methods for watches. Any replica serves them, or responds null. Property names are part of the peer protocol. */
import * as z from 'zod';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { bytes, listItemSchema } from '../list/page-reader.ts';

const count = z.int().nonnegative();
const pairs = z.array(z.tuple([count, count]).readonly()).readonly();
const range = z.object({ start: bytes, end: bytes.nullable() });

const historyPage = z.object({
  /** Whole rows of encoded events, so the first events may be at or before the requested index. */
  events: bytes,
  /** The last log index covered. */
  through: count,
  /** True if the replica has further events. */
  more: z.boolean(),
  /** How far the replica may be behind its leader. */
  stalenessMs: z.number(),
});
export type HistoryPage = z.infer<typeof historyPage>;

/** A shard's state at the log index `index`. `view` names its pinned records, if they were requested. */
const sample = z.object({ index: count, served: pairs, handoffs: pairs, view: z.string().nullable() });
export type Sample = z.infer<typeof sample>;

const viewPage = z.object({ items: z.array(listItemSchema).readonly(), next: bytes.nullable() });
export type ViewPage = z.infer<typeof viewPage>;

function method<Kind extends string, Shape extends z.ZodRawShape, T>(kind: Kind, request: Shape, value: z.ZodType<T>) {
  return defineMethod(Method.Watch, z.object({ kind: z.literal(kind), ...request }), value.nullable());
}

export const watchMethods = {
  /** Reads the events after a log index. Waits up to `waitMs` if the replica has applied nothing after it. */
  read: method(
    'read',
    { shard: count, after: count, maxBytes: count, waitMs: count },
    z.union([historyPage, z.literal('expired')]),
  ),
  /** Samples a shard once it reflects every acknowledged write to the range. */
  sample: method('sample', { shard: count, range, pin: z.boolean(), timeoutMs: z.number() }, sample),
  /** Reads pinned records. The last page releases them. */
  page: method('page', { view: z.string(), range }, viewPage),
  renew: method('renew', { view: z.string(), isStalled: z.boolean() }, z.null()),
  /** Keeps a shard's history from expiring by age for a while. */
  retain: method('hold', { shard: count }, z.null()),
  release: method('release', { view: z.string() }, z.null()),
};
