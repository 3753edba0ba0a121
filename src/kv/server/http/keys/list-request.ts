/** Parses list requests (`GET /v1/kv`). The listed range is the intersection of `prefix`, `start` and `end`. */

import { boundedRange, isEmptyRange } from '../../../api/data/key-range.ts';
import { SNAPSHOT_ID } from '../../../api/data/snapshots.ts';
import type { Folders, KeyRange, ListRangeRequest } from '../../../api/index.ts';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { fail, ok } from '../../../api/result.ts';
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
import { decodeCursor, splitCursor } from './list-cursor.ts';
import { parseReadMode, parseSnapshotId, SNAPSHOT_MODE } from './request.ts';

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
  'delimiter',
]);

export interface ListHead {
  readonly bounds: KeyRange;
  readonly countOnly: boolean;
  readonly hasFingerprint: boolean;
  readonly hasFolders: boolean;
  /** The id of the snapshot to read, or true to open one. */
  readonly snapshot: string | true | undefined;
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
  const folders = parseFolders(query);
  if (!folders.ok) return folders;
  if (folders.value !== undefined && (countOnly.value || fingerprint.value))
    return fail('invalid_argument', 'delimiter cannot be combined with count_only or fingerprint');
  const cursorText = textParameter(query, 'cursor');
  if (!cursorText.ok) return cursorText;
  const { cursor, snapshot: continued } = splitCursor(cursorText.value ?? '');
  const rest = parseRest(cursor, bounds.value, reverse.value);
  if (!rest.ok) return rest;
  const snapshot = parseSnapshot(query, continued);
  if (!snapshot.ok) return snapshot;
  if (snapshot.value !== undefined && (!atomic.value || mode.value.consistency !== 'linearizable'))
    return SNAPSHOT_MODE;
  const { start, end } = rest.value;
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
    ...(folders.value && { folders: folders.value }),
  };
  const flags = {
    countOnly: countOnly.value,
    hasFingerprint: fingerprint.value,
    hasFolders: folders.value !== undefined,
  };
  return ok({
    bounds: bounds.value,
    ...flags,
    snapshot: snapshot.value,
    request: isEmptyRange(request) ? null : request,
  });
}

/** Call once the bounds have been parsed. */
function parseFolders(query: Query): Parsed<Folders | undefined> {
  const base64url = query.has('enc');
  const delimiter = keyParameter(query, 'delimiter', base64url, MAX_KEY_BYTES);
  if (delimiter === null) return ok(undefined);
  if (!delimiter.ok) return delimiter;
  const prefix = keyParameter(query, 'prefix', base64url, MAX_BOUND_BYTES);
  return ok({ prefixBytes: prefix?.ok ? prefix.key.length : 0, delimiter: delimiter.key });
}

/** @param continued the snapshot that the cursor names. It counts, so that a loop can repeat `snapshot=true`. */
function parseSnapshot(query: Query, continued: string | undefined): Parsed<ListHead['snapshot']> {
  // An unset variable in a script must not turn into a list of the present state.
  if (query.get('snapshot') === '') return fail('invalid_argument', 'snapshot is empty');
  const flag = flagParameter(query, 'snapshot');
  const given = flag.ok ? ok(undefined) : parseSnapshotId(query.get('snapshot')!);
  if (!given.ok) return given;
  if (continued === undefined) return ok(flag.ok && flag.value ? true : given.value);
  if (!SNAPSHOT_ID.test(continued)) return fail('invalid_argument', 'cursor is malformed');
  return (given.value ?? continued) === continued
    ? ok(continued)
    : fail('invalid_argument', 'cursor belongs to another snapshot');
}

/** Returns the part of the bounds that the cursor leaves to be listed. */
function parseRest(cursor: string, bounds: KeyRange, reverse: boolean): Parsed<KeyRange> {
  if (cursor === '') return { ok: true, value: bounds };
  const decoded = decodeCursor(cursor, bounds, reverse);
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
