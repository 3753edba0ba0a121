/** Describes `/v1/kv` in the OpenAPI document. */
import * as z from 'zod';
import { component, integerIn, keyEncoding } from '../../api/admin/schemas.js';
import { json, parameters, problem } from '../server/openapi-parts.js';
import { KEY_OPERATIONS, keyFields, READ_QUERY } from './operations.js';
import type { KeyOperation } from './request.js';

const text = (description: string) => z.string().optional().describe(description);

const item = component('Item', {
  ...keyFields,
  value: z.string().optional(),
  encoding: keyEncoding.optional(),
  version: z.int(),
  content_type: z.string(),
  expires_in: z.int().optional().describe('Milliseconds'),
});
const page = component('Page', { items: z.array(item), cursor: text('Absent on the last page') });

const READ_HEADERS = { 'If-None-Match': text('Respond with 304 if the revision matches') };
const WRITE_HEADERS = {
  'If-Match': text('`"<revision>"`: the key must have this revision; `*`: it must exist'),
  'If-None-Match': text('`*`: the key must not exist'),
  'Idempotency-Key': text('1 to 128 visible characters; makes retries safe for 10 minutes'),
};

const describe = ({ summary, query, isWrite, hasBody, responses }: KeyOperation): object => ({
  summary,
  parameters: [...parameters('query', query), ...parameters('header', isWrite ? WRITE_HEADERS : READ_HEADERS)],
  requestBody: hasBody ? { content: { '*/*': {} } } : undefined,
  responses: { ...responses(), default: problem() },
});

export function keyPaths(): Record<string, object> {
  return {
    '/v1/kv/{key}': {
      parameters: [
        ...parameters('path', { key: z.string().describe('1 to 1,024 bytes, percent-encoded; `/` needs no escape') }),
        ...parameters('header', { 'X-Quorate-No-Forward': text('`1`: fail with wrong_shard instead of forwarding') }),
      ],
      ...Object.fromEntries(KEY_OPERATIONS.map((operation) => [operation.method.toLowerCase(), describe(operation)])),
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
          ...READ_QUERY,
        }),
        responses: { 200: json('A page of keys', page), default: problem() },
      },
    },
  };
}
