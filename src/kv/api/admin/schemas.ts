/** Schemas and schema helpers shared by the route declarations. */
import * as z from 'zod';
import { nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import { MAX_KEY_CHARS, NODE_ID, NODE_OR_WORKER } from '../limits/cluster-limits.ts';
import { memoize } from '../memoize.ts';

/** The type that a schema parses to, made deeply read-only. */
export type Infer<Schema> = Immutable<z.output<Schema>>;

type Immutable<T> = T extends Uint8Array ? T : { readonly [K in keyof T]: Immutable<Exclude<T[K], undefined>> };

/** Returns an equivalent schema that takes valid input several times as fast. It is generated on first use. */
export const compiled = memoize((schema: z.ZodType) => z.compile(schema)) as <T>(schema: z.ZodType<T>) => z.ZodType<T>;

/** The named schemas of the OpenAPI document. */
export const components = z.registry<{ id: string }>();

/** Names a schema in the OpenAPI document. Generated clients use `id` as the name of its type. */
export function named<Schema extends z.ZodType>(id: string, schema: Schema): Schema {
  components.add(schema, { id });
  return schema;
}

/** Declares an object schema that appears in the OpenAPI document under `id`. */
export function component<Shape extends z.ZodRawShape>(id: string, shape: Shape): z.ZodObject<Shape> {
  return named(id, z.object(shape)) as z.ZodObject<Shape>;
}

/**
 * An array from a client, which is validated only up to its first invalid element. `z.array` reports every element's
 * errors, also beyond its maximum length, and each error costs far more than a valid element.
 */
export function boundedArray<Item extends z.ZodType>(item: Item, max = Number.POSITIVE_INFINITY) {
  const array = Number.isFinite(max) ? z.array(item).max(max) : z.array(item);
  return z.preprocess((value: z.input<Item>[], context) => {
    if (!Array.isArray(value)) return value;
    if (value.length > max) return context.addIssue(`must have at most ${max} elements`);
    const invalid = value.findIndex((element) => !z.validate(compiled(item), element));
    return invalid < 0 ? value : value.slice(0, invalid + 1);
  }, array);
}

export const nodeId = z.string().regex(NODE_ID, {
  error: ({ input = '' }) =>
    NODE_OR_WORKER.test(input)
      ? `must be a node id: ${input} is a worker, so use its node "${nodeOfWorker(input)}"`
      : 'must be a node id such as "n1"',
});
export const nodeIds = boundedArray(nodeId, 64);
export const nodeOrWorker = z
  .string()
  .regex(NODE_OR_WORKER, 'must be a node id such as "n1", or a worker such as "n1@2"');
export const shardId = z
  .string()
  .regex(/^s[1-9][0-9]{0,8}$/, 'must be a shard id such as "s1"')
  .meta({ examples: ['s1'] });
export const strings = z.array(z.string());
export const timestamp = z.string().meta({ format: 'date-time' });
export const slotRanges = z.string().describe('Slot ranges, such as "0-99,200"');
export const keyEncoding = named('Encoding', z.enum(['utf8', 'base64']));

/** A required key in a query: percent-encoded, or base64url if the request has `enc=b64url`. */
export const keyBytes = z
  .custom<Buffer>(Buffer.isBuffer)
  .meta({ type: 'string', minLength: 1, maxLength: MAX_KEY_CHARS, description: 'The key' });

/** A body of raw bytes. */
export const binary = z.custom<Buffer>(Buffer.isBuffer).meta({ type: 'string', format: 'binary' });

/** An integer within inclusive bounds, with one error message for every kind of invalid value. */
export const integerIn = (min: number, max = Number.MAX_SAFE_INTEGER) =>
  z.int(`must be an integer from ${min} to ${max}`).min(min).max(max);
