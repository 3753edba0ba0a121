/** Sends the requests of `/v1/logs`, and decodes their responses. Callers must have validated the arguments. */
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import { entryKey } from '../../api/data/log-keys.ts';
import type { Call } from '../calls/call.ts';
import type { ClientContext } from '../context.ts';
import { encodeKeyPath } from '../key-path.ts';
import { MAX_PAGE_SIZE } from '../keys/ranges.ts';
import { readValue, readView } from '../responses.ts';
import type { CallOptions, ListedKey } from '../types.ts';

export interface LogEntry<T = Buffer> extends ListedKey<T> {
  /** A decimal string, from 1. */
  readonly position: string;
  /** Save this instead of the position. As `after`, it also reveals whether the log has gone back since. */
  readonly cursor: string;
  /** By the cluster's clock, and never before that of an earlier entry. Null if appended below feature level 6. */
  readonly appendedAt: Date | null;
}

export interface LogInfo {
  /** The position of the oldest entry, or null if the log has none. */
  readonly first: string | null;
  /** The position of the latest append, or `'0'`. */
  readonly last: string;
  /** `position` is that of the last entry that the consumer has processed, and `lag` its distance from `last`. */
  readonly consumers: readonly { readonly name: string; readonly position: string; readonly lag: number }[];
}

export interface LogPage {
  readonly entries: readonly LogEntry[];
  readonly last: string;
  readonly cursor: string;
}

export interface LogDeletion {
  readonly deleted: number;
  readonly cursor?: string;
  readonly held_by?: string;
}

type EntryJson = Readonly<Record<'position' | 'cursor', string>> & { readonly appended_at: number | null };

function target(log: Buffer, query: readonly string[]): Pick<Call, 'path' | 'query' | 'slot'> {
  const { path, base64url } = encodeKeyPath(log);
  return { path: `/v1/logs/${path}`, query: base64url ? ['enc=b64url', ...query] : query, slot: slotOfKey(log) };
}

function readEntry(log: Buffer, json: EntryJson): LogEntry {
  const { position, cursor, appended_at: appendedMs } = json;
  const { value, revision, version, contentType, expiresInMs } = readValue(json);
  const appendedAt = appendedMs === null ? null : new Date(appendedMs);
  const key = entryKey(log, position);
  return { position, cursor, appendedAt, key, value: value!, revision, version, contentType, expiresInMs };
}

export function fetchEntries(
  { caller }: ClientContext,
  log: Buffer,
  { after, waitMs }: { readonly after: string; readonly waitMs: number },
  options: CallOptions,
): Promise<LogPage> {
  const query = [`after=${after}`, `limit=${MAX_PAGE_SIZE}`, ...(waitMs > 0 ? [`wait=${waitMs}ms`] : [])];
  return caller.call({ method: 'GET', ...target(log, query), safety: 'read', waitMs }, options, (response) => {
    const page = readView<Omit<LogPage, 'entries'> & { entries: readonly EntryJson[] }>(response, 'entries');
    return { ...page, entries: page.entries.map((entry) => readEntry(log, entry)) };
  });
}

export function fetchInfo({ caller }: ClientContext, log: Buffer, options: CallOptions): Promise<LogInfo> {
  const call = { method: 'GET', ...target(log, ['after=latest', 'consumers=true']), safety: 'read' } as const;
  return caller.call(call, options, (response) => {
    const { first, last, consumers } = readView<LogInfo>(response, 'consumers');
    return { first, last, consumers };
  });
}

/** Deletes one batch of entries. A response without a cursor is the last. */
export function deleteEntries(
  { caller, newId }: ClientContext,
  log: Buffer,
  query: readonly string[],
  cursor: string | undefined,
  options: CallOptions,
): Promise<LogDeletion> {
  const bound = cursor !== undefined;
  const request = target(log, bound ? [...query, `cursor=${cursor}`] : query);
  // Without a key, a retry would delete the entries that were appended after the first attempt.
  const headers = { 'Idempotency-Key': newId() };
  return caller.call({ method: 'DELETE', ...request, headers, safety: 'keyed', bound }, options, (response) =>
    readView<LogDeletion>(response, 'deleted'),
  );
}
