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
import { HeldSnapshot } from './held-snapshot.ts';
import { READ_OPTIONS } from './key-calls.ts';
import { readMode } from './operations.ts';

/** The keys that have the prefix and lie between the bounds. */
export type KeyBounds = Pick<CountOptions, 'prefix' | 'start' | 'end'>;

export const BOUNDS: OptionTypes<KeyBounds> = { prefix: BYTES, start: BYTES, end: BYTES };
const COUNT_OPTIONS: OptionTypes<CountOptions> = { ...BOUNDS, atomic: BOOLEAN, snapshot: BOOLEAN, ...READ_OPTIONS };
export const PAGING_OPTIONS = {
  reverse: BOOLEAN,
  limit: NUMBER,
  pageSize: NUMBER,
  cursor: ['string', 'null'],
} as const;
const PAGE_OPTIONS: OptionTypes<Omit<ListOptions, 'keysOnly'>> = { ...COUNT_OPTIONS, ...PAGING_OPTIONS };
export const SINGLE_PAGE_OPTIONS: OptionTypes<PageOptions> = { fingerprint: BOOLEAN, delimiter: BYTES };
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

function boundsQuery({ prefix, start, end, delimiter }: KeyBounds & PageOptions): string[] {
  return Object.entries({ prefix, start, end, delimiter }).flatMap(([name, bound]) =>
    bound === undefined ? [] : `${name}=${encodeBytes(keyBytes(bound, name))}`,
  );
}

function listCall(
  context: ClientContext,
  options: ListOptions & PageOptions,
  held?: HeldSnapshot,
  ...more: string[]
): Call {
  const { limit, pageSize, keysOnly, reverse, atomic, cursor } = options;
  const { query, headers } = readMode(context, options);
  query.push(...boundsQuery(options));
  // In the HTTP API, `limit` is the size of one page.
  const pageLimit = limit === undefined ? pageSize : Math.min(limit, pageSize ?? MAX_PAGE_SIZE);
  if (pageLimit !== undefined) query.push(`limit=${pageLimit}`);
  if (keysOnly === true) query.push('keys_only=true');
  if (reverse === true) query.push('reverse=true');
  if (atomic === false) query.push('atomic=false');
  if (options.fingerprint === true) query.push('fingerprint=true');
  const bound = typeof cursor === 'string';
  if (bound) query.push(`cursor=${encodeURIComponent(cursor)}`);
  const call = { method: 'GET', path: '/v1/kv', query: [...query, ...more], headers, safety: 'read', bound } as const;
  if (held !== undefined) return held.apply(call);
  return options.snapshot === true ? { ...call, query: [...call.query, 'snapshot=true'] } : call;
}

/** Receives the snapshot that a request has opened. Without one, the snapshot stays until it expires. */
type Hold = (snapshot: HeldSnapshot) => void;

/** @param held the snapshot to read */
export async function fetchPage(
  context: ClientContext,
  options: ListOptions & PageOptions,
  held?: HeldSnapshot,
  hold?: Hold,
): Promise<ListedPage> {
  return context.caller.call(listCall(context, options, held), options, (response, base) =>
    readPage(response, hold && ((id) => hold(new HeldSnapshot(context, id, base)))),
  );
}

interface CountedPage {
  readonly count: number;
  readonly cursor?: string;
  readonly fingerprint?: string;
}

export const fetchCount = async (
  context: ClientContext,
  options: ListOptions & PageOptions,
  held?: HeldSnapshot,
): Promise<CountedPage> =>
  context.caller.call(listCall(context, options, held, 'count_only=true'), options, (response) =>
    readView<CountedPage>(response, 'count'),
  );

export async function count(
  context: ClientContext,
  options: CountOptions & ProgressOptions,
  held?: HeldSnapshot,
): Promise<number> {
  checkOptions(options, { ...COUNT_OPTIONS, onProgress: FUNCTION });
  const own = options.snapshot === true ? await openSnapshot(context, options, options) : undefined;
  try {
    let total = 0;
    let cursor: string | undefined;
    do {
      const part = await fetchCount(context, { ...options, cursor }, held ?? own);
      total += part.count;
      options.onProgress?.(total);
      cursor = part.cursor;
    } while (cursor !== undefined);
    return total;
  } finally {
    await own?.release();
  }
}

export function openSnapshot(context: ClientContext, range: KeyBounds, options: CallOptions): Promise<HeldSnapshot> {
  const call = { method: 'POST', path: '/v1/snapshots', query: boundsQuery(range), safety: 'read' } as const;
  return context.caller.call(
    call,
    options,
    (response, base) => new HeldSnapshot(context, readView<{ snapshot: string }>(response, 'snapshot').snapshot, base),
  );
}

/**
 * @param mayGrow true if the caller does not see the pages. Without a `pageSize`, the first page is then small, in case
 *   the caller stops early, and the others are as large as possible, which costs a quarter as much per key.
 * @param held the snapshot to read, which the caller releases
 */
export async function* fetchPages(
  context: ClientContext,
  options: ListOptions,
  mayGrow = false,
  held?: HeldSnapshot,
): AsyncGenerator<readonly ListedKey[], void, void> {
  let { cursor, limit, pageSize } = options;
  let own = undefined as HeldSnapshot | undefined;
  // A snapshot that the caller's cursor names may have other readers.
  const opens = options.snapshot === true && typeof cursor !== 'string';
  const hold: Hold = (snapshot) => {
    own = snapshot;
  };
  try {
    do {
      const request = { ...options, cursor, limit, pageSize };
      const page = await fetchPage(context, request, held ?? own, opens && own === undefined ? hold : undefined);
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
  } finally {
    await own?.release();
  }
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
