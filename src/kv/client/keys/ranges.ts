/** Lists and deletes ranges of keys. */
import {
  BOOLEAN,
  BYTES,
  CALL_OPTIONS,
  checkedKey,
  checkOptions,
  type KeyInput,
  keyBytes,
  NUMBER,
  type OptionTypes,
  STRING,
} from '../arguments.js';
import type { ClientContext } from '../context.js';
import { clusterReplaced } from '../errors.js';
import { encodeBytes } from '../key-path.js';
import { readPage, readView } from '../responses.js';
import type { CallOptions, ListedKey, ListedPage, ListOptions } from '../types.js';
import { READ_OPTIONS } from './key-calls.js';
import { readMode } from './operations.js';

export const LIST_OPTIONS: OptionTypes<ListOptions> = {
  prefix: BYTES,
  start: BYTES,
  end: BYTES,
  limit: NUMBER,
  keysOnly: BOOLEAN,
  cursor: STRING,
  ...READ_OPTIONS,
};

export async function fetchPage(context: ClientContext, options: ListOptions): Promise<ListedPage> {
  const { prefix, start, end, limit, keysOnly, cursor } = options;
  const { query, headers } = readMode(context, options);
  for (const [name, bound] of Object.entries({ prefix, start, end })) {
    if (bound !== undefined) query.push(`${name}=${encodeBytes(keyBytes(bound, name))}`);
  }
  if (limit !== undefined) query.push(`limit=${limit}`);
  if (keysOnly === true) query.push('keys_only=true');
  if (cursor !== undefined) query.push(`cursor=${encodeURIComponent(cursor)}`);
  const bound = cursor !== undefined;
  return context.caller.call(
    { method: 'GET', path: '/v1/kv', query, headers, safety: 'read', bound },
    options,
    readPage,
  );
}

export async function* fetchPages(
  context: ClientContext,
  options: ListOptions,
): AsyncGenerator<readonly ListedKey[], void, void> {
  let { cursor } = options;
  do {
    const page = await fetchPage(context, { ...options, cursor });
    const { moved } = context.identity;
    yield page.items;
    cursor = page.cursor ?? undefined;
    // The rest of another cluster's keys would give a list that neither cluster ever had.
    if (cursor !== undefined && moved.aborted) throw clusterReplaced();
  } while (cursor !== undefined);
}

export async function* flatten<T>(pages: AsyncIterable<readonly T[]>): AsyncGenerator<T, void, void> {
  for await (const items of pages) yield* items;
}

export async function deletePrefix(context: ClientContext, prefix: KeyInput, options: CallOptions): Promise<number> {
  checkOptions(options, CALL_OPTIONS);
  const query = [`prefix=${encodeBytes(checkedKey(prefix, 'prefix'))}`];
  const call = { method: 'DELETE', path: '/v1/kv', query, safety: 'repeatable' } as const;
  for (let total = 0; ; ) {
    const { deleted, more } = await context.caller.call(call, options, (response) =>
      readView<{ deleted: number; more: boolean }>(response, 'deleted'),
    );
    total += deleted;
    if (!more) return total;
  }
}
