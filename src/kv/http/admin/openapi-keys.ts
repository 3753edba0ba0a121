/** Describes `/v1/kv` in the OpenAPI document. These routes are parsed by hand for speed, not from schemas. */
import * as z from 'zod';
import { component, integerIn, keyEncoding } from '../../api/admin/schemas.js';
import { duration, enc, json, parameters, problem, timeout } from './openapi-parts.js';

const text = (description: string) => z.string().optional().describe(description);

const keyFields = {
  key: z.string(),
  key_encoding: keyEncoding,
  revision: z
    .string()
    .regex(/^[0-9]+$/)
    .describe('A string, because it may exceed 2^53'),
};
const stored = component('Stored', { ...keyFields, version: z.int(), shard: z.string() });
const deleted = component('Deleted', { ...keyFields, deleted: z.literal(true) });
const item = component('Item', {
  ...keyFields,
  value: z.string().optional(),
  encoding: keyEncoding.optional(),
  version: z.int(),
  content_type: z.string(),
  expires_in: z.int().optional().describe('Milliseconds'),
});
const page = component('Page', { items: z.array(item), cursor: text('Absent on the last page') });

export function keyPaths(): Record<string, object> {
  const readQuery = {
    enc,
    timeout,
    consistency: z.enum(['linearizable', 'stale']).default('linearizable'),
    max_staleness: duration.describe('Maximum staleness, with consistency=stale'),
  };
  const read = [
    ...parameters('query', readQuery),
    ...parameters('header', { 'If-None-Match': text('Respond with 304 if the revision matches') }),
  ];
  const write = [
    ...parameters('query', { enc, timeout }),
    ...parameters('header', {
      'If-Match': text('`"<revision>"`: the key must have this revision; `*`: it must exist'),
      'If-None-Match': text('`*`: the key must not exist'),
      'Idempotency-Key': text('1 to 128 visible characters; makes retries safe for 10 minutes'),
    }),
  ];
  const readResponses = { 304: { description: 'If-None-Match matches' }, default: problem() };
  const content = { '*/*': {} };
  return {
    '/v1/kv/{key}': {
      parameters: [
        ...parameters('path', { key: z.string().describe('1 to 1,024 bytes, percent-encoded; `/` needs no escape') }),
        ...parameters('header', { 'X-Quorate-No-Forward': text('`1`: fail with wrong_shard instead of forwarding') }),
      ],
      get: {
        summary: 'Read a key',
        parameters: read,
        responses: { 200: { description: 'The value, with its stored Content-Type', content }, ...readResponses },
      },
      head: {
        summary: "Read a key's metadata",
        parameters: read,
        responses: { 200: { description: 'The key exists' }, ...readResponses },
      },
      put: {
        summary: 'Store a value',
        parameters: [...write, ...parameters('query', { ttl: duration.describe('Time to live; default: no expiry') })],
        requestBody: { content },
        responses: { 200: json('Replaced', stored), 201: json('Created', stored), default: problem() },
      },
      delete: {
        summary: 'Delete a key',
        parameters: write,
        responses: { 200: json('Deleted', deleted), default: problem() },
      },
    },
    '/v1/kv': {
      get: {
        summary: 'List keys in byte order, across all shards',
        parameters: parameters('query', {
          prefix: text('Only keys with this prefix'),
          start: text('Inclusive lower bound'),
          end: text('Exclusive upper bound'),
          limit: integerIn(1, 1_000).default(100),
          cursor: text('The cursor of the previous page'),
          keys_only: z.boolean().optional().describe('Omit the values'),
          ...readQuery,
        }),
        responses: { 200: json('A page of keys', page), default: problem() },
      },
    },
  };
}
