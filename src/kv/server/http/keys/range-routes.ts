/** The routes of `/v1/kv`, which list and delete ranges of keys. */

import * as z from 'zod';
import { component, integerIn, keyEncoding, named } from '../../../api/admin/schemas.ts';
import { toRead, toWrite } from '../../../api/auth/access.ts';
import { itemSchema } from '../../../api/data/ops.ts';
import { SNAPSHOT_LEVEL } from '../../../api/data/snapshots.ts';
import type { DeleteRangeRequest, ListOutcome } from '../../../api/index.ts';
import { MAX_BATCH_OPS } from '../../../api/limits/cluster-limits.ts';
import { fail, ok } from '../../../api/result.ts';
import { type DataRoute, defineRoute } from '../data/route.ts';
import { BOUNDS_QUERY, enc, IDEMPOTENCY_HEADER, json, READ_QUERY } from '../server/openapi-parts.ts';
import { textParameter } from '../server/query.ts';
import { conditionHeader, parseIdempotencyKey } from '../server/request-headers.ts';
import { jsonResponse, problemResponse } from '../server/response.ts';
import { rangeDeletionFingerprint } from './fingerprint.ts';
import { decodeDeletionCursor, encodeDeletionCursor } from './list-cursor.ts';
import { LIMIT_DEFAULT, MAX_LIMIT, parseBounds, parseList } from './list-request.ts';
import { renderListOutcome } from './list-response.ts';

const text = (description: string) => z.string().optional().describe(description);

const fingerprint = text('If requested. A transaction can compare it');
const snapshot = text('If a snapshot was read');
const page = component('Page', {
  items: z.array(itemSchema),
  prefixes: z.array(z.string()).optional().describe('The folders, with a delimiter'),
  prefix_encoding: keyEncoding.optional().describe('Of all folders'),
  cursor: text('Absent on the last page'),
  snapshot,
  fingerprint,
});
const count = component('Count', {
  count: z.int(),
  cursor: text('Present if more keys remain to be counted'),
  snapshot,
  fingerprint,
});
const pageOrCount = named('PageOrCount', z.union([page, count]));
const deletedKeys = component('DeletedKeys', {
  deleted: z.int(),
  more: z.boolean().describe('Repeat the request'),
  cursor: text('Pass it to the next request, which then does not read the range from its start'),
});

const EMPTY_PAGE: ListOutcome = { kind: 'page', items: [], next: null };

const list = defineRoute({
  name: 'list',
  method: 'GET',
  path: '/v1/kv',
  summary: 'List or count keys in byte order, across all shards',
  query: {
    ...BOUNDS_QUERY,
    delimiter: text('Return folders in place of the keys that have this after the prefix'),
    snapshot: text('`true` to read all pages at one instant, or the id of a snapshot to read'),
    limit: integerIn(1, MAX_LIMIT).default(LIMIT_DEFAULT),
    cursor: text('The cursor of the previous page'),
    keys_only: z.boolean().optional().describe('Omit the values'),
    reverse: z.boolean().optional().describe('List in descending order'),
    count_only: z
      .boolean()
      .optional()
      .describe('Count the keys up to the returned cursor, and at most limit if that is given'),
    atomic: z
      .boolean()
      .default(true)
      .describe('The page is the state at one instant. False for session and stale lists'),
    fingerprint: z
      .boolean()
      .optional()
      .describe('Add a fingerprint of the keys and revisions in the range that the page covers'),
    ...READ_QUERY,
  },
  responses: () => ({ 200: json('A page of keys, or their number with count_only', pageOrCount) }),
  errors: ['invalid_key', 'key_too_large', 'upgrade_required', 'snapshot_expired'],
  parse: parseList,
  // Anyone can forge a cursor, but `parseList` accepts only one within the bounds.
  permission: ({ bounds }) => [toRead(bounds)],
  async run(kv, input, { caller: { idempotencyScope: owner }, context, respond }) {
    const error = input.hasFolders ? kv.requireLevel(SNAPSHOT_LEVEL, 'a delimiter') : null;
    if (error !== null) return respond(problemResponse(error, kv.epoch()));
    const startMs = performance.now();
    const opened =
      input.snapshot === true
        ? await kv.snapshots.open({ ranges: [input.bounds], owner, isHeld: false }, context)
        : ok(input.snapshot);
    if (!opened.ok) return respond(problemResponse(opened.error, kv.epoch()));
    const snapshot = opened.value;
    const isNew = input.snapshot === true;
    if (isNew) context.timeoutMs = Math.max(1, Math.ceil(context.timeoutMs - (performance.now() - startMs)));
    const outcome = input.request === null ? EMPTY_PAGE : await kv.list({ ...input.request, snapshot }, context);
    // The client does not learn the id, so nobody else could release it.
    if (isNew && outcome.kind === 'failed') await kv.snapshots.release(snapshot!, owner, context);
    respond(renderListOutcome({ ...input, snapshot }, outcome, kv.epoch()));
  },
});

const headList: DataRoute = { ...list, name: 'headList', method: 'HEAD', summary: 'Read the headers of a list' };

const bound = (description: string) => z.string().min(1).optional().describe(description);

const deleteRange = defineRoute<DeleteRangeRequest>({
  // Metrics and generated clients use this name.
  name: 'deletePrefix',
  method: 'DELETE',
  path: '/v1/kv',
  summary: 'Delete up to 1,000 keys of a range, except held locks and the counters of logs; not atomic',
  query: {
    prefix: bound('Only keys with this prefix. Required unless both start and end are given'),
    start: bound('Inclusive lower bound'),
    end: bound('Exclusive upper bound'),
    cursor: text('The cursor of the previous response'),
    enc,
  },
  headers: IDEMPOTENCY_HEADER,
  responses: () => ({ 200: json('The number of keys deleted', deletedKeys) }),
  errors: ['invalid_key', 'key_too_large', 'conflict', 'lock_held', 'log_protected', 'read_only', 'outcome_unknown'],
  parse({ query, headers, idempotencyScope }) {
    if (conditionHeader(headers) !== undefined) {
      return fail('invalid_argument', 'If-Match and If-None-Match apply only to single keys');
    }
    // A list ignores an empty parameter. Here, an unset variable in a script would then widen the deletion.
    const empty = ['prefix', 'start', 'end'].find((name) => query.has(name) && !query.get(name));
    if (empty !== undefined) return fail('invalid_argument', `${empty} is empty`);
    if (!query.has('prefix') && !(query.has('start') && query.has('end')))
      return fail('invalid_argument', 'a deletion needs prefix, or both start and end');
    const bounds = parseBounds(query);
    if (!bounds.ok) return bounds;
    const given = textParameter(query, 'cursor');
    if (!given.ok) return given;
    const cursorText = given.value ?? '';
    const cursor = cursorText === '' ? ok(undefined) : decodeDeletionCursor(cursorText, bounds.value);
    if (!cursor.ok) return cursor;
    const key = parseIdempotencyKey(headers, idempotencyScope);
    if (!key.ok) return key;
    const idempotency =
      key.value === null ? null : { key: key.value, fingerprint: rangeDeletionFingerprint(bounds.value, cursorText) };
    return ok({ ...bounds.value, cursor: cursor.value, idempotency });
  },
  permission: (range) => [toWrite(range)],
  operations: () => MAX_BATCH_OPS,
  async run(kv, range, { context, respond }) {
    const outcome = await kv.deleteRange(range, context);
    if (outcome.kind === 'failed') return respond(problemResponse(outcome.error, kv.epoch()));
    const body = {
      deleted: outcome.count,
      more: outcome.more,
      cursor: outcome.cursor && encodeDeletionCursor(range, outcome.cursor),
    };
    respond(jsonResponse(200, JSON.stringify(body), kv.epoch()));
  },
});

export const rangeRoutes = [list, headList, deleteRange];
