/** Parses list requests (`GET /v1/kv`). The listed range is the intersection of `prefix`, `start` and `end`. */

import { boundedRange } from '../../../api/data/key-range.ts';
import type { KeyRange, ListRangeRequest } from '../../../api/index.ts';
import { fail } from '../../../api/result.ts';
import type { RequestHead } from '../data/route.ts';
import {
  encodingParameter,
  flagParameter,
  integerParameter,
  type Parsed,
  type Query,
  textParameter,
  withoutEmpty,
} from '../server/query.ts';
import { keyParameter, MAX_BOUND_BYTES } from './key-text.ts';
import { decodeCursor } from './list-cursor.ts';
import { parseReadMode } from './request.ts';

export const LIMIT_DEFAULT = 100;
export const MAX_LIMIT = 1_000;
/** The most keys that a count merges, apart from those that the shards return as numbers. */
const MAX_COUNT_ITEMS = 10_000;
/** An empty value counts as absent, so that a client's paging loop needs no special first request. */
const MAY_BE_EMPTY: ReadonlySet<string> = new Set([
  'prefix',
  'start',
  'end',
  'limit',
  'cursor',
  'keys_only',
  'reverse',
  'count_only',
  'atomic',
  'fingerprint',
]);

export interface ListHead {
  readonly bounds: KeyRange;
  readonly countOnly: boolean;
  readonly hasFingerprint: boolean;
  /** Null if the range is empty. */
  readonly request: ListRangeRequest | null;
}

export function parseList(head: RequestHead): Parsed<ListHead> {
  const query = withoutEmpty(head.query, MAY_BE_EMPTY);
  const bounds = parseBounds(query);
  if (!bounds.ok) return bounds;
  const mode = parseReadMode(query);
  if (!mode.ok) return mode;
  const limit = integerParameter(query, 'limit', 1, MAX_LIMIT);
  if (!limit.ok) return limit;
  const keysOnly = flagParameter(query, 'keys_only');
  if (!keysOnly.ok) return keysOnly;
  const reverse = flagParameter(query, 'reverse');
  if (!reverse.ok) return reverse;
  const countOnly = flagParameter(query, 'count_only');
  if (!countOnly.ok) return countOnly;
  const atomic = flagParameter(query, 'atomic', true);
  if (!atomic.ok) return atomic;
  if (atomic.value && query.has('atomic') && mode.value.consistency !== 'linearizable')
    return fail('invalid_argument', 'atomic=true requires consistency=linearizable');
  const fingerprint = flagParameter(query, 'fingerprint');
  if (!fingerprint.ok) return fingerprint;
  const rest = parseRest(query, bounds.value, reverse.value);
  if (!rest.ok) return rest;
  const { start, end } = rest.value;
  const empty = end !== null && start.compare(end) >= 0;
  const request: ListRangeRequest = {
    kind: 'list',
    start,
    end,
    limit: limit.value ?? (countOnly.value ? MAX_COUNT_ITEMS : LIMIT_DEFAULT),
    keysOnly: keysOnly.value || countOnly.value,
    // A fingerprint needs the revision of every key.
    ...(countOnly.value && limit.value === null && !fingerprint.value && { isCount: true }),
    reverse: reverse.value,
    atomic: atomic.value,
    consistency: mode.value.consistency,
    maxStalenessMs: mode.value.maxStalenessMs,
  };
  const flags = { countOnly: countOnly.value, hasFingerprint: fingerprint.value };
  return { ok: true, value: { bounds: bounds.value, ...flags, request: empty ? null : request } };
}

/** Returns the part of the bounds that the cursor leaves to be listed. */
function parseRest(query: Query, bounds: KeyRange, reverse: boolean): Parsed<KeyRange> {
  const cursor = textParameter(query, 'cursor');
  if (!cursor.ok) return cursor;
  if (cursor.value === null || cursor.value === '') return { ok: true, value: bounds };
  const decoded = decodeCursor(cursor.value, bounds, reverse);
  if (!decoded.ok) return fail('invalid_argument', decoded.detail);
  return { ok: true, value: { ...bounds, [reverse ? 'end' : 'start']: decoded.next } };
}

export function parseBounds(query: Query): Parsed<KeyRange> {
  const base64url = encodingParameter(query);
  if (!base64url.ok) return base64url;
  const prefix = keyParameter(query, 'prefix', base64url.value, MAX_BOUND_BYTES);
  if (prefix?.ok === false) return prefix;
  const start = keyParameter(query, 'start', base64url.value, MAX_BOUND_BYTES);
  if (start?.ok === false) return start;
  const end = keyParameter(query, 'end', base64url.value, MAX_BOUND_BYTES);
  if (end?.ok === false) return end;
  return { ok: true, value: boundedRange({ prefix: prefix?.key, start: start?.key, end: end?.key }) };
}
