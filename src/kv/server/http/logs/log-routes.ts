/** The routes of `/v1/logs/{log}`, which read, trim and delete a log. An append is a write to `/v1/kv/{key}`. */

import * as z from 'zod';
import { component, integerIn } from '../../../api/admin/schemas.ts';
import { toReadLog, toWrite } from '../../../api/auth/access.ts';
import { logNameFault, parseLogCursor } from '../../../api/data/log-keys.ts';
import { itemSchema, position } from '../../../api/data/ops.ts';
import type { LogDeletionRequest, LogReadRequest, PositionRange } from '../../../api/index.ts';
import { MAX_BATCH_OPS, MAX_WAIT_MS } from '../../../api/limits/cluster-limits.ts';
import { fail, ok } from '../../../api/result.ts';
import { defineRoute, LOG_PATH, LOG_PREFIX, type RequestHead } from '../data/route.ts';
import { logDeletionFingerprint } from '../keys/fingerprint.ts';
import { LIMIT_DEFAULT, MAX_LIMIT } from '../keys/list-request.ts';
import { parsePathKey } from '../keys/request.ts';
import { duration, enc, IDEMPOTENCY_HEADER, json } from '../server/openapi-parts.ts';
import {
  durationParameter,
  flagParameter,
  integerParameter,
  type Parsed,
  type Query,
  textParameter,
} from '../server/query.ts';
import { conditionHeader, parseIdempotencyKey } from '../server/request-headers.ts';
import { jsonResponse, problemResponse } from '../server/response.ts';
import { renderLogPage } from './log-response.ts';

const cursor = z.string().describe('As `after`, continues here, and fails if the log has gone back since');
const entry = component('LogEntry', {
  position,
  cursor,
  appended_at: z.int().nullable().describe('Unix time in milliseconds. Null if appended below feature level 6'),
  ...itemSchema.omit({ key: true, key_encoding: true, lease: true, log_stamp: true }).shape,
});
const consumer = component('LogConsumer', {
  name: z.string(),
  position: position.describe('Of the last entry that it has processed'),
  lag: z.int().describe('The number of later positions'),
});
const page = component('LogPage', {
  entries: z.array(entry),
  first: position.nullable().describe('Of the oldest stored entry. Null if there is none'),
  last: position.describe('Of the latest append, or 0'),
  cursor,
  consumers: z.array(consumer).optional().describe('If requested'),
});
const deletion = component('DeletedEntries', {
  deleted: z.int(),
  more: z.boolean().describe('Repeat the request, with the cursor'),
  cursor: z.string().optional(),
  held_by: z.string().optional().describe('The consumer at whose position the trim has stopped'),
});

const LOG_ERRORS = ['invalid_key', 'key_too_large', 'not_a_number', 'value_too_large'] as const;

function parseName(head: RequestHead): Parsed<Buffer> {
  const header = conditionHeader(head.headers);
  if (header !== undefined) return fail('invalid_argument', `a log takes no ${header} header`);
  const name = parsePathKey(head, LOG_PREFIX);
  if (!name.ok) return name;
  const fault = logNameFault(name.key);
  return fault === null ? ok(name.key) : fail(fault.code, fault.detail);
}

/**
 * Returns null if the parameter is absent. An empty one is an error: with an unset variable, a script would otherwise
 * read the log again from its start, or delete all of it.
 */
function parameter<T>(query: Query, name: string, rule: string, parse: (text: string) => T | null): Parsed<T | null> {
  if (!query.has(name)) return ok(null);
  const text = textParameter(query, name);
  if (!text.ok) return text;
  const value = parse(text.value ?? '');
  return value === null ? fail('invalid_argument', `${name} must be ${rule}`) : ok(value);
}

const parseAfter = (text: string): LogReadRequest['after'] | null =>
  text === 'oldest' || text === 'latest' ? text : parseLogCursor(text);

function parsePosition(text: string): bigint | null {
  const parsed = parseLogCursor(text);
  return parsed?.appendedMs === null ? parsed.position : null;
}

function parseRest(text: string): PositionRange | null {
  const [, start, end] = /^([1-9]\d{0,18})\.(\d{1,19})$/.exec(text) ?? [];
  return start === undefined ? null : { start: BigInt(start), end: BigInt(end!) };
}

const read = defineRoute<LogReadRequest & { readonly withConsumers: boolean }>({
  name: 'logRead',
  method: 'GET',
  path: LOG_PATH,
  summary: 'Read consecutive entries of a log, or wait for the next one',
  query: {
    enc,
    after: z.string().optional().describe('A position, a cursor, `oldest` or `latest`. Default: 0'),
    limit: integerIn(1, MAX_LIMIT).default(LIMIT_DEFAULT),
    wait: duration.describe('How long to wait if there is no entry yet, at most 1h; default: not at all'),
    consumers: z.boolean().default(false).describe('Also list the consumers'),
  },
  responses: () => ({ 200: json('The entries. There are none if the wait has ended', page) }),
  errors: [...LOG_ERRORS, 'log_truncated', 'log_rewound'],
  isLongPoll: true,
  parse(head) {
    const { query } = head;
    const log = parseName(head);
    if (!log.ok) return log;
    const after = parameter(query, 'after', 'a position, a cursor, oldest or latest', parseAfter);
    if (!after.ok) return after;
    const limit = integerParameter(query, 'limit', 1, MAX_LIMIT);
    if (!limit.ok) return limit;
    const wait = durationParameter(query, 'wait', MAX_WAIT_MS, '1h');
    if (!wait.ok) return wait;
    const withConsumers = flagParameter(query, 'consumers');
    if (!withConsumers.ok) return withConsumers;
    return ok({
      log: log.value,
      after: after.value ?? { position: 0n, appendedMs: null },
      limit: limit.value ?? LIMIT_DEFAULT,
      waitMs: wait.value ?? 0,
      withConsumers: withConsumers.value,
    });
  },
  permission: ({ log }) => [toReadLog(log)],
  async run(kv, request, { caller, context, respond }) {
    // The consumers are read first, so that none of them seems to be beyond the end of the log.
    const consumers = request.withConsumers ? await kv.logs.consumers(request.log, context) : ok(null);
    if (!consumers.ok) return respond(problemResponse(consumers.error, kv.epoch()));
    const outcome = await kv.logs.read(request, context);
    // Access is rechecked only periodically during a wait, and no entry may be sent after it was lost.
    const result = (request.waitMs > 0 && caller.check([toReadLog(request.log)])) || outcome;
    if (!result.ok) return respond(problemResponse(result.error, kv.epoch()));
    respond(jsonResponse(200, renderLogPage(result.value, consumers.value), kv.epoch()));
  },
});

const deleteLog = defineRoute<LogDeletionRequest>({
  name: 'logDelete',
  method: 'DELETE',
  path: LOG_PATH,
  summary: 'Delete up to 1,000 of the oldest entries, and at last the consumers; or only trim the log',
  query: {
    enc,
    before: position.optional().describe('Trim: delete only the entries below this position, and keep the consumers'),
    force: z.boolean().default(false).describe('Trim also the entries that a consumer has yet to process'),
    cursor: z.string().optional().describe('The cursor of the previous response'),
  },
  headers: IDEMPOTENCY_HEADER,
  responses: () => ({ 200: json('The number of entries deleted', deletion) }),
  errors: [...LOG_ERRORS, 'conflict', 'read_only', 'outcome_unknown'],
  parse(head) {
    const { query } = head;
    const log = parseName(head);
    if (!log.ok) return log;
    const before = parameter(query, 'before', 'a position', parsePosition);
    if (!before.ok) return before;
    const force = flagParameter(query, 'force');
    if (!force.ok) return force;
    if (force.value && before.value === null) return fail('invalid_argument', 'force requires before');
    const rest = parameter(query, 'cursor', 'that of the previous response', parseRest);
    if (!rest.ok) return rest;
    const key = parseIdempotencyKey(head.headers, head.idempotencyScope);
    if (!key.ok) return key;
    const request = { log: log.value, before: before.value, force: force.value, rest: rest.value };
    const idempotency = key.value === null ? null : { key: key.value, fingerprint: logDeletionFingerprint(request) };
    return ok({ ...request, idempotency });
  },
  // A grant is a prefix, so one that covers the counter covers the entries and the consumers too.
  permission: ({ log }) => [toWrite(log)],
  keyOf: ({ log }) => log,
  operations: () => MAX_BATCH_OPS,
  async run(kv, request, { context, respond }) {
    const result = await kv.logs.delete(request, context);
    if (!result.ok) return respond(problemResponse(result.error, kv.epoch()));
    const { count: deleted, rest, heldBy } = result.value;
    const body = {
      deleted,
      more: rest !== null,
      cursor: rest ? `${rest.start}.${rest.end}` : undefined,
      held_by: heldBy?.name,
    };
    respond(jsonResponse(200, JSON.stringify(body), kv.epoch()));
  },
});

export const logRoutes = [read, deleteLog];
