/** The routes of `/v1/kv/{key}`. */

import * as z from 'zod';
import { component, integerIn } from '../../../api/admin/schemas.ts';
import { toAppend, toRead, toWrite } from '../../../api/auth/access.ts';
import { INT64_PATTERN } from '../../../api/data/counter.ts';
import { expiryFields, itemSchema, position, revision } from '../../../api/data/ops.ts';
import { SNAPSHOT_ID } from '../../../api/data/snapshots.ts';
import type { KvOutcome, KvRequest, KvService, KvWrite } from '../../../api/index.ts';
import { UNCOUNTED_BYTES, UNLIMITED } from '../../../api/limits/allowance.ts';
import { CONTENT_TYPE, MAX_EXPIRES_AT_MS } from '../../../api/limits/cluster-limits.ts';
import { type DataRoute, defineRoute, KEY_PATH, type RouteCall } from '../data/route.ts';
import { bytes, enc, IDEMPOTENCY_HEADER, json, READ_QUERY, responseHeaders } from '../server/openapi-parts.ts';
import { withIdempotency } from './fingerprint.ts';
import { renderKvOutcome } from './key-response.ts';
import {
  parseAppend,
  parseRead,
  parseUpdate,
  parseWrite,
  type ReadHead,
  UPDATE_OPS,
  type WriteHead,
} from './request.ts';

const written = itemSchema.pick({ key: true, key_encoding: true, revision: true }).shape;
const stored = component('Stored', { ...written, version: z.int(), shard: z.string() });
const deleted = component('Deleted', { ...written, deleted: z.literal(true) });
const updated = component('Updated', {
  value: z.string().regex(INT64_PATTERN).optional().describe('The sum, for op=incr'),
  revision,
  version: z.int().optional().describe('Except for op=append'),
  position: position.optional(),
  key: written.key.optional().describe('The key of the entry, for op=append'),
  key_encoding: written.key_encoding.optional(),
  expires_in: z.int().optional().describe('For op=incr on a key that expires: the remaining milliseconds'),
});

/** A JSON body takes a number or a string. The query declares only the number, which suits client generators. */
const expiresAt = integerIn(1, MAX_EXPIRES_AT_MS).optional().describe(expiryFields.put.expires_at.description!);

const contentType = z.string().regex(CONTENT_TYPE).optional().describe('Stored with the value instead of Content-Type');

const ETAG = { ETag: z.string().describe('The revision, in quotes') };
const RECORD_HEADERS = {
  ...ETAG,
  'X-Quorate-Version': z.int(),
  'X-Quorate-Shard': z.string(),
  'X-Quorate-Expires-In': z.int().optional().describe('Milliseconds'),
  'X-Quorate-Lease': z.string().optional(),
};
const NO_FORWARD = {
  'X-Quorate-No-Forward': z
    .string()
    .regex(/^[01]$/)
    .optional()
    .describe('`1`: fail with wrong_shard instead of forwarding'),
};
const WRITE_HEADERS = {
  'If-Match': z
    .string()
    .regex(/^(\*|(W\/)?"(0|[1-9][0-9]*)")$/)
    .optional()
    .describe('The required revision, in double quotes like an ETag; `*`: any'),
  'If-None-Match': z.string().regex(/^\*$/).optional().describe('`*`: the key must not exist'),
  ...IDEMPOTENCY_HEADER,
  ...NO_FORWARD,
};
const KEY_ERRORS = ['invalid_key', 'key_too_large', 'wrong_shard'] as const;
const WRITE_ERRORS = [
  ...KEY_ERRORS,
  'precondition_failed',
  'conflict',
  'lock_held',
  'log_protected',
  'read_only',
  'outcome_unknown',
] as const;

const tagged = (response: object): object => ({ ...response, headers: responseHeaders(ETAG) });

function execute(kv: KvService, request: KvRequest, call: RouteCall): void {
  kv.execute(request, call.context, (outcome) => call.respond(renderKvOutcome(request.key, outcome, kv.epoch())));
}

const storeValue =
  (kind: 'put' | 'append') =>
  (kv: KvService, { key, contentType, expiry, condition, idempotencyKey }: WriteHead, call: RouteCall): void => {
    const write = { kind, key, value: call.value, contentType, condition, idempotency: null, ...expiry };
    execute(kv, withIdempotency(write, idempotencyKey), call);
  };

/**
 * The size of a value is unknown until it has been read, and reserving the maximum would leave room for few reads. A
 * value that does not fit is therefore dropped, and read again once there is memory for it.
 */
function read(
  kv: KvService,
  { request, ifNoneMatch, snapshot }: ReadHead,
  { context, respond }: RouteCall,
): void | Promise<void> {
  const send = (outcome: KvOutcome): void => respond(renderKvOutcome(request.key, outcome, kv.epoch(), ifNoneMatch));
  // This is a list of one key, and a list waits for memory by itself.
  if (snapshot !== undefined) return kv.getIn(snapshot, request.key, context).then(send);
  const startMs = performance.now();
  kv.execute(request, context, (outcome) => {
    const size = outcome.kind === 'found' ? outcome.value.length : 0;
    if (size <= UNCOUNTED_BYTES) return send(outcome);
    const reservation = (context.allowance ?? UNLIMITED).reservation('get');
    if (reservation.trySet(size)) return send(outcome);
    const leftMs = (): number => Math.max(1, Math.ceil(context.timeoutMs - (performance.now() - startMs)));
    void reservation.reserve(size, leftMs() / 2).then((hasMemory) => {
      if (hasMemory) kv.execute(request, { ...context, timeoutMs: leftMs() }, send);
      else send({ kind: 'failed', error: reservation.rejection });
    });
  });
}

const get = defineRoute({
  name: 'get',
  method: 'GET',
  path: KEY_PATH,
  summary: 'Read a key',
  query: { enc, ...READ_QUERY, snapshot: z.string().regex(SNAPSHOT_ID).optional().describe('Read in this snapshot') },
  headers: { 'If-None-Match': z.string().optional().describe('Respond with 304 if the ETag matches'), ...NO_FORWARD },
  responses() {
    const headers = responseHeaders(RECORD_HEADERS);
    return {
      200: { ...bytes('The value, with its stored Content-Type', { '*/*': {} }), headers },
      304: { description: 'If-None-Match matches', headers },
    };
  },
  errors: [...KEY_ERRORS, 'key_not_found', 'snapshot_expired'],
  parse: parseRead,
  permission: ({ request }) => [toRead(request.key)],
  run: read,
});

const head: DataRoute = { ...get, name: 'head', method: 'HEAD', summary: "Read a key's metadata" };

const put = defineRoute({
  name: 'put',
  method: 'PUT',
  path: KEY_PATH,
  summary: 'Store a value',
  query: { enc, ...expiryFields.put, expires_at: expiresAt, content_type: contentType },
  headers: WRITE_HEADERS,
  body: 'value',
  responses: () => ({ 200: tagged(json('Replaced', stored)), 201: tagged(json('Created', stored)) }),
  errors: [...WRITE_ERRORS, 'lease_not_found', 'lease_full', 'quota_exceeded'],
  parse: (head) => parseWrite(head),
  permission: ({ key }) => [toWrite(key)],
  keyOf: ({ key }) => key,
  operations: () => 1,
  run: storeValue('put'),
});

const append = defineRoute({
  name: 'append',
  method: 'POST',
  op: 'append',
  path: KEY_PATH,
  summary: 'With op=append, add the body to the log of this name',
  query: { enc, ...expiryFields.append, expires_at: expiresAt, content_type: contentType },
  body: 'value',
  responses: () => ({}),
  errors: [],
  parse: parseAppend,
  // A grant is a prefix, so one that covers the counter covers the entries too.
  permission: ({ key }) => [toAppend(key)],
  keyOf: ({ key }) => key,
  operations: () => 1,
  run: storeValue('append'),
});

const update = defineRoute({
  name: 'update',
  method: 'POST',
  path: KEY_PATH,
  summary: 'Increment a counter, or change an expiry',
  query: {
    enc,
    op: z.enum(UPDATE_OPS),
    by: z.int().optional().describe('For incr; default 1'),
    min: z.int().optional().describe('For incr: a lower result fails with out_of_range'),
    max: z.int().optional().describe('For incr: a higher result fails with out_of_range'),
    ttl: expiryFields.touch.ttl.describe('At most 36500d. For touch also `none`; incr applies it only to a new key'),
    expires_at: expiresAt,
  },
  headers: WRITE_HEADERS,
  body: z.strictObject({}, 'the body must be empty; op, by, min, max and ttl are query parameters'),
  // `curl -d` sends a POST unless it is told otherwise. With an `op`, the key is a counter that a PUT would overwrite.
  bodyAdvice: ({ query }) =>
    query.has('op') ? 'only op=append takes a value' : 'to store a value, use PUT instead of POST',
  responses: () => ({ 200: { ...json('Updated', updated), headers: responseHeaders({ ETag: ETAG.ETag.optional() }) } }),
  errors: [...WRITE_ERRORS, 'key_not_found', 'not_a_number', 'out_of_range', 'upgrade_required', 'quota_exceeded'],
  parse: parseUpdate,
  permission: ({ key }) => [toWrite(key)],
  run: execute,
});

const deleteKey = defineRoute({
  name: 'delete',
  method: 'DELETE',
  path: KEY_PATH,
  summary: 'Delete a key',
  query: { enc },
  headers: WRITE_HEADERS,
  responses: () => ({ 200: json('Deleted', deleted) }),
  errors: [...WRITE_ERRORS, 'key_not_found'],
  parse: (head) => parseWrite(head),
  permission: ({ key }) => [toWrite(key)],
  run(kv, { key, contentType, condition, idempotencyKey }, call) {
    const write: KvWrite = { kind: 'delete', key, condition, idempotency: null };
    execute(kv, withIdempotency(write, idempotencyKey, contentType), call);
  },
});

export const keyRoutes = [get, head, put, update, append, deleteKey];
