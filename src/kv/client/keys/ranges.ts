/** Lists, counts and deletes ranges of keys. */

import {
  BOOLEAN,
  BYTES,
  CALL_OPTIONS,
  checkedKey,
  checkOptions,
  checkType,
  FUNCTION,
  keyBytes,
  NUMBER,
  type OptionTypes,
} from '../arguments.ts';
import type { Call } from '../calls/call.ts';
import type { ClientContext } from '../context.ts';
import { clientError, clusterReplaced } from '../errors.ts';
import { encodeBytes } from '../key-path.ts';
import { readPage, readView } from '../responses.ts';
import type {
  CallOptions,
  CountOptions,
  ListedKey,
  ListedPage,
  ListOptions,
  PageOptions,
  ProgressOptions,
} from '../types.ts';
import { READ_OPTIONS } from './key-calls.ts';
import { readMode } from './operations.ts';

/** The keys that have the prefix and lie between the bounds. */
export type KeyBounds = Pick<CountOptions, 'prefix' | 'start' | 'end'>;

export const BOUNDS: OptionTypes<KeyBounds> = { prefix: BYTES, start: BYTES, end: BYTES };
const COUNT_OPTIONS: OptionTypes<CountOptions> = { ...BOUNDS, atomic: BOOLEAN, ...READ_OPTIONS };

const PAGE_OPTIONS: OptionTypes<Omit<ListOptions, 'keysOnly'>> = {
  ...COUNT_OPTIONS,
  reverse: BOOLEAN,
  limit: NUMBER,
  pageSize: NUMBER,
  cursor: ['string', 'null'],
};
export const LIST_OPTIONS: OptionTypes<ListOptions> = { ...PAGE_OPTIONS, keysOnly: BOOLEAN };
export const LIST_JSON_OPTIONS = { ...PAGE_OPTIONS, parse: FUNCTION };

export const MAX_PAGE_SIZE = 1_000;

export function checkListOptions(
  options: ListOptions,
  types: Readonly<Record<string, readonly string[]>> = LIST_OPTIONS,
): void {
  checkOptions(options, types);
  const { limit = 1, pageSize = 1 } = options;
  if (!(Number.isSafeInteger(limit) && limit >= 1)) {
    throw clientError('invalid_argument', `limit must be a positive integer, not ${limit}; omit it to list all keys`);
  }
  if (!(Number.isInteger(pageSize) && pageSize >= 1 && pageSize <= MAX_PAGE_SIZE)) {
    throw clientError('invalid_argument', `pageSize must be an integer from 1 to ${MAX_PAGE_SIZE}, not ${pageSize}`);
  }
}

function listCall(context: ClientContext, options: ListOptions & PageOptions, ...more: string[]) {
  const { prefix, start, end, limit, pageSize, keysOnly, reverse, atomic, cursor } = options;
  const { query, headers } = readMode(context, options);
  for (const [name, bound] of Object.entries({ prefix, start, end })) {
    if (bound !== undefined) query.push(`${name}=${encodeBytes(keyBytes(bound, name))}`);
  }
  // In the HTTP API, `limit` is the size of one page.
  const pageLimit = limit === undefined ? pageSize : Math.min(limit, pageSize ?? MAX_PAGE_SIZE);
  if (pageLimit !== undefined) query.push(`limit=${pageLimit}`);
  if (keysOnly === true) query.push('keys_only=true');
  if (reverse === true) query.push('reverse=true');
  if (atomic === false) query.push('atomic=false');
  if (options.fingerprint === true) query.push('fingerprint=true');
  const bound = typeof cursor === 'string';
  if (bound) query.push(`cursor=${encodeURIComponent(cursor)}`);
  return { method: 'GET', path: '/v1/kv', query: [...query, ...more], headers, safety: 'read', bound } as const;
}

export const fetchPage = async (context: ClientContext, options: ListOptions & PageOptions): Promise<ListedPage> =>
  context.caller.call(listCall(context, options), options, readPage);

interface CountedPage {
  readonly count: number;
  readonly cursor?: string;
  readonly fingerprint?: string;
}

export const fetchCount = async (context: ClientContext, options: ListOptions & PageOptions): Promise<CountedPage> =>
  context.caller.call(listCall(context, options, 'count_only=true'), options, (response) =>
    readView<CountedPage>(response, 'count'),
  );

export async function count(context: ClientContext, options: CountOptions & ProgressOptions): Promise<number> {
  checkOptions(options, { ...COUNT_OPTIONS, onProgress: FUNCTION });
  let total = 0;
  let cursor: string | undefined;
  do {
    const part = await fetchCount(context, { ...options, cursor });
    total += part.count;
    options.onProgress?.(total);
    cursor = part.cursor;
  } while (cursor !== undefined);
  return total;
}

/**
 * @param mayGrow true if the caller does not see the pages. Without a `pageSize`, the first page is then small, in case
 *   the caller stops early, and the others are as large as possible, which costs a quarter as much per key.
 */
export async function* fetchPages(
  context: ClientContext,
  options: ListOptions,
  mayGrow = false,
): AsyncGenerator<readonly ListedKey[], void, void> {
  let { cursor, limit, pageSize } = options;
  do {
    const page = await fetchPage(context, { ...options, cursor, limit, pageSize });
    if (mayGrow) pageSize ??= MAX_PAGE_SIZE;
    const { moved } = context.identity;
    const items = page.items.slice(0, limit);
    if (limit !== undefined) limit -= items.length;
    yield items;
    if (limit === 0) return;
    cursor = page.cursor ?? undefined;
    // Continuing in another cluster would combine pages into a list that neither cluster ever had.
    if (cursor !== undefined && moved.aborted) throw clusterReplaced();
  } while (cursor !== undefined);
}

export async function* flatten<T>(pages: AsyncIterable<readonly T[]>): AsyncGenerator<T, void, void> {
  for await (const items of pages) yield* items;
}

/** Returns the query of a deletion. An empty or missing bound is an error, because it would widen the range. */
function deletionQuery(range: KeyBounds): string[] {
  checkType('range', range, ['Object'], '; write { prefix } or { start, end }');
  checkOptions(range, BOUNDS);
  const { prefix, start, end } = range;
  if (prefix === undefined && (start === undefined || end === undefined)) {
    throw clientError('invalid_argument', 'a deletion needs a prefix, or both start and end');
  }
  // Elsewhere an undefined option counts as absent. Here, an unset variable would then widen the deletion.
  const unset = Object.entries(range).find(([, bound]) => bound === undefined)?.[0];
  if (unset !== undefined) throw new TypeError(`${unset}: must not be undefined in a deletion; omit it instead`);
  const query = prefix === undefined ? [] : [`prefix=${encodeBytes(checkedKey(prefix, 'prefix'))}`];
  for (const [name, bound] of Object.entries({ start, end })) {
    if (bound === undefined) continue;
    const bytes = keyBytes(bound, name);
    if (bytes.length === 0) throw clientError('invalid_key', `${name} must not be empty`);
    query.push(`${name}=${encodeBytes(bytes)}`);
  }
  return query;
}

export async function deleteRange(
  context: ClientContext,
  range: KeyBounds,
  options: CallOptions & ProgressOptions,
): Promise<number> {
  checkOptions(options, { ...CALL_OPTIONS, onProgress: FUNCTION });
  const query = deletionQuery(range);
  let call: Call = { method: 'DELETE', path: '/v1/kv', query, safety: 'keyed' };
  for (let total = 0; ;) {
    // Without a key, an attempt that arrives after this call has returned would delete newer keys.
    const headers = { 'Idempotency-Key': context.newId() };
    const { deleted, more, cursor } = await context.caller.call({ ...call, headers }, options, (response) =>
      readView<{ deleted: number; more: boolean; cursor?: string }>(response, 'deleted'),
    );
    total += deleted;
    options.onProgress?.(total);
    if (!more) return total;
    if (cursor !== undefined) call = { ...call, query: [...query, `cursor=${cursor}`], bound: true };
  }
}
