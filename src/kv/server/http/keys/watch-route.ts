/** `GET /v1/watch`: streams the changes of a key or prefix as server-sent events (HTML Standard, section 9.2). */

import * as z from 'zod';
import { toRead } from '../../../api/auth/access.ts';
import { rangeOf } from '../../../api/data/key-range.ts';
import type { WatchEvent, WatchFilter, WatchRequest } from '../../../api/index.ts';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { fail, ok } from '../../../api/result.ts';
import { defineRoute } from '../data/route.ts';
import { enc, json } from '../server/openapi-parts.ts';
import { encodingParameter, flagParameter, type Parsed, type Query, textParameter } from '../server/query.ts';
import { headerText } from '../server/request-headers.ts';
import { epochText, escapeInJson, problemJson, problemResponse } from '../server/response.ts';
import { keyMembers, keyParameter, recordMembers } from './key-text.ts';

/** An event stream is always UTF-8, but without the charset, Python's `requests` decodes any text type as Latin-1. */
const EVENT_STREAM = 'text/event-stream; charset=utf-8';
/** JSON allows these in strings, but the line iterators of `requests` and `httpx` would split an event there. */
const UNICODE_LINE_BREAKS = /[\u0085\u2028\u2029]/g;

export const watchRoute = defineRoute<WatchRequest>({
  name: 'watch',
  method: 'GET',
  path: '/v1/watch',
  summary: 'Stream the changes of a key or prefix',
  query: {
    key: z.string().optional().describe('Watch this key'),
    prefix: z.string().optional().describe('Watch the keys with this prefix; all keys if there is no key or prefix'),
    enc,
    initial: z.boolean().default(false).describe('Send the current keys first; ignored with a cursor'),
    cursor: z.string().optional().describe('Resume after the event with this id'),
  },
  headers: { 'Last-Event-ID': z.string().optional().describe('Overrides cursor') },
  responses: () => ({
    200: json(
      'An endless stream of put, delete, expire, synced, reset, progress and error events. Read it as it arrives',
      z.string(),
      'text/event-stream',
    ),
  }),
  errors: ['invalid_key', 'key_too_large', 'cursor_expired', 'upgrade_required'],
  parse({ query, headers, valueBytes }) {
    const filter = parseFilter(query);
    if (!filter.ok) return filter;
    const initial = flagParameter(query, 'initial');
    if (!initial.ok) return initial;
    const parameter = textParameter(query, 'cursor');
    if (!parameter.ok) return parameter;
    // `Last-Event-ID` overrides `cursor`, because EventSource reconnects with the outdated cursor still in its URL.
    const cursor = headerText(headers, 'last-event-id') || parameter.value || null;
    return ok({ filter: filter.value, initial: initial.value, valueBytes, cursor, encode });
  },
  permission: ({ filter }) => [toRead(rangeOf(filter))],
  streamError: (error) => encode({ kind: 'error', error }),
  async run(kv, request, { context, respond }) {
    const stream = await kv.watch(request, context);
    if (!stream.ok) return respond(problemResponse(stream.error, kv.epoch()));
    // Without X-Accel-Buffering, nginx holds events back until its buffer is full.
    const headers = ['Content-Type', EVENT_STREAM, 'X-Quorate-Epoch', epochText(kv.epoch()), 'X-Accel-Buffering', 'no'];
    respond({ status: 200, headers, body: '', stream: stream.value });
  },
});

function parseFilter(query: Query): Parsed<WatchFilter> {
  const base64url = encodingParameter(query);
  if (!base64url.ok) return base64url;
  const key = keyParameter(query, 'key', base64url.value, MAX_KEY_BYTES);
  if (key?.ok === false) return key;
  const prefix = keyParameter(query, 'prefix', base64url.value, MAX_KEY_BYTES);
  if (prefix?.ok === false) return prefix;
  if (key !== null && prefix !== null) return fail('invalid_argument', 'key and prefix cannot be combined');
  if (key !== null) return ok({ kind: 'key', bytes: key.key });
  // An unset variable in a script must not widen the watch to all keys.
  if (query.has('key') && !query.has('prefix')) return fail('invalid_key', 'key is empty');
  return ok({ kind: 'prefix', bytes: prefix?.key ?? Buffer.alloc(0) });
}

function encode(event: WatchEvent): string {
  const id = event.kind === 'error' ? '' : `id: ${event.cursor}\n`;
  return `event: ${event.kind}\n${id}data: ${escapeInJson(dataOf(event), UNICODE_LINE_BREAKS)}\n\n`;
}

function dataOf(event: WatchEvent): string {
  switch (event.kind) {
    case 'put': {
      const { item, valueOmitted } = event;
      const flag = valueOmitted ? ',"value_omitted":true' : '';
      return `{${keyMembers(item.key)},${recordMembers(item, !valueOmitted)}${flag}}`;
    }
    case 'delete':
    case 'expire':
      return `{${keyMembers(event.key)},"revision":"${event.revision}"}`;
    case 'error':
      return problemJson(event.error);
    default:
      return '{}';
  }
}
