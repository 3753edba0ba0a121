/** The JSON form of operations and their results in batches and transactions. The schemas also serve OpenAPI. */

import * as z from 'zod';
import { component, type Infer, keyEncoding, named } from '../admin/schemas.ts';
import { ERRORS } from '../errors.ts';
import { STAMP_PATTERN } from '../format/log-stamp.ts';
import { CONTENT_TYPE, IDEMPOTENCY_KEY, MAX_EXPIRES_AT_MS, MAX_KEY_CHARS } from '../limits/cluster-limits.ts';
import { DURATION_PATTERN, DURATION_RULE } from '../text/duration.ts';
import { INT64_PATTERN } from './counter.ts';
import type { OpName } from './keys.ts';
import { LEASE_ID_TEXT } from './leases.ts';
import { OP_NAMES } from './op-traits.ts';

const encoding = keyEncoding.optional().describe('Default: utf8');

/** Accepts a JSON number as well as a string, although only a string is exact beyond 2^53. */
const numeric = (pattern: RegExp, integer: z.ZodInt, rule: string) =>
  z.union([z.string().regex(pattern, rule), integer], rule);

/** A duration, or one of `words`. */
function ttlOr(description: string, ...words: string[]) {
  const pattern = new RegExp([DURATION_PATTERN.source, ...words.map((word) => `^${word}$`)].join('|'));
  const rule = [DURATION_RULE, ...words].join(', or ');
  return z.string(rule).regex(pattern, rule).optional().describe(description);
}

const EXPIRES_AT_RULE = 'must be a Unix time in milliseconds';
const expiresAt = numeric(/^[1-9][0-9]{0,14}$/, z.int().min(1).max(MAX_EXPIRES_AT_MS, EXPIRES_AT_RULE), EXPIRES_AT_RULE)
  .optional()
  .describe('Instead of ttl: the Unix time in milliseconds at which the key expires');

/** The fields that set an expiry, by operation. Single requests have them as query parameters. */
export const expiryFields = {
  put: {
    ttl: ttlOr('Time to live, at most 36500d. `keep`: as before. Default: `none`', 'keep', 'none'),
    expires_at: expiresAt,
    lease: z
      .string()
      .regex(LEASE_ID_TEXT, 'must be the id of a lease')
      .optional()
      .describe('Instead of ttl: the lease with which the key is deleted'),
  },
  incr: { ttl: ttlOr('Time to live if the key is created; at most 36500d'), expires_at: expiresAt },
  touch: { ttl: ttlOr('Time to live, at most 36500d. `none` removes the expiry', 'none'), expires_at: expiresAt },
  append: { ttl: ttlOr('Time to live of the entry, at most 36500d', 'none'), expires_at: expiresAt },
};

export const keyFields = {
  key: z.string().meta({ minLength: 1, maxLength: MAX_KEY_CHARS, description: '1 to 1,024 bytes' }),
  key_encoding: encoding,
};
export const valueFields = { value: z.string(), encoding };
export const revisionInput = numeric(/^(0|[1-9][0-9]*)$/, z.int().min(0), 'must be a revision such as "42"');
export const revision = z
  .string()
  .regex(/^[0-9]+$/)
  .describe('A string, because it may exceed 2^53');

export const position = revision.describe('Of an appended entry, from 1. A string, because it may exceed 2^53');

const logStamp = z
  .string()
  .regex(STAMP_PATTERN, 'must be the log_stamp of a listed key')
  .optional()
  .describe('Marks an entry or the counter of a log. A tool that copies the key passes it from a list to a put');

/** @param idPrefix precedes the names in the OpenAPI document, such as `PutOp` */
function operations<Read extends z.ZodRawShape, Write extends z.ZodRawShape>(
  idPrefix: string,
  read: Read,
  write: Write,
) {
  const contentType = z.string().regex(CONTENT_TYPE, 'must be at most 256 visible ASCII characters').optional();
  const int64 = numeric(INT64_PATTERN, z.int(), 'must be a 64-bit integer').optional();
  const amounts = {
    by: int64.describe('Default: 1'),
    min: int64.describe('A lower result fails with out_of_range'),
    max: int64.describe('A higher result fails with out_of_range'),
  };
  const op = <Name extends string, Shape extends z.ZodRawShape>(name: Name, id: string, shape: Shape) =>
    named(idPrefix + id, z.strictObject({ op: z.literal(name), ...keyFields, ...shape }));
  const { get, ...writes } = {
    get: op('get', 'GetOp', read),
    put: op('put', 'PutOp', {
      ...valueFields,
      content_type: contentType,
      ...expiryFields.put,
      ...write,
      log_stamp: logStamp,
    }),
    delete: op('delete', 'DeleteOp', write),
    incr: op('incr', 'IncrOp', { ...amounts, ...expiryFields.incr, ...write }),
    touch: op('touch', 'TouchOp', { ...expiryFields.touch, ...write }),
    append: op('append', 'AppendOp', { ...valueFields, content_type: contentType, ...expiryFields.append, ...write }),
  } satisfies Record<OpName, unknown>;
  return [get, ...Object.values(writes)] as const;
}

const OP_RULE = `must be a ${OP_NAMES} operation`;
const entityTag = numeric(/^(\*|[0-9]+|"[0-9]+")$/, z.int().min(0), 'must be "*" or a revision such as "42"');

/** An operation of a transaction. */
export const opSchema = named('Op', z.discriminatedUnion('op', operations('', {}, {}), OP_RULE));

const batchOperations = operations(
  'Batch',
  { if_none_match: entityTag.optional() },
  {
    if_match: entityTag.optional(),
    if_none_match: z.literal('*', 'must be "*" on a write').optional(),
    idempotency_key: z.string().regex(IDEMPOTENCY_KEY, 'must be 1 to 128 visible ASCII characters').optional(),
  },
);

/** An operation of a batch. The additional fields stand for the headers of a single request. */
export const batchOpSchema = named('BatchOp', z.discriminatedUnion('op', batchOperations, OP_RULE));

export const problemSchema = component('Problem', {
  type: z.string(),
  title: z.string(),
  status: z.int(),
  detail: z.string(),
  code: named('ErrorCode', z.enum(Object.keys(ERRORS))),
  retryable: z.boolean(),
  shard: z.string().optional(),
  slot: z.int().optional(),
  epoch: z.int().optional(),
  leader: z.string().optional(),
  phase: z.string().optional(),
  reason: z.string().optional(),
  outage_ms: z.int().optional().describe('How long a lost shard has been without a leader'),
  key: z.string().optional().describe('The counter of an out_of_range'),
  key_encoding: keyEncoding.optional(),
  resume_after: z.string().optional().describe('With log_truncated: the `after` that skips the missing entries'),
});

export const itemSchema = component('Item', {
  key: z.string(),
  key_encoding: keyEncoding,
  value: z.string().optional(),
  encoding: keyEncoding.optional(),
  revision,
  version: z.int(),
  content_type: z.string(),
  expires_in: z.int().optional().describe('Milliseconds'),
  lease: z.string().optional().describe('The id of the lease to which the key is attached'),
  log_stamp: logStamp,
});

export const opResultSchema = component('Result', {
  status: z.int().describe('The HTTP status that a single request would have'),
  ...itemSchema.omit({ log_stamp: true }).partial({ revision: true, version: true, content_type: true }).shape,
  deleted: z.literal(true).optional(),
  position: position.optional(),
  shard: z.string().optional(),
  error: problemSchema.optional(),
});

export type Op = z.output<typeof opSchema>;
export type BatchOp = z.output<typeof batchOpSchema>;
export type OpResult = Infer<typeof opResultSchema>;
