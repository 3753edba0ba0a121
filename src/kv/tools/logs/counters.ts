/** Reads the counters of logs, for the tools that copy keys. */
import type { LogEnd } from '../../api/data/log-copy.ts';
import { entryKey, logNameFault } from '../../api/data/log-keys.ts';
import { formatStamp, lastPositionOf, parseStamp, UNTIMED } from '../../api/format/log-stamp.ts';
import { hasCode } from '../../client/errors.ts';
import type { ListedKey, QuorateClient } from '../../client/index.ts';

/** The stamps for the copies of records from below feature level 6. */
export const UNTIMED_ENTRY = formatStamp(UNTIMED);
export const UNTIMED_COUNTER = formatStamp({ ...UNTIMED, isCounter: true });

export const isCounterStamp = (stamp: string | undefined): boolean => stamp?.startsWith('counter:') === true;
export const isEntryStamp = (stamp: string | undefined): boolean => stamp?.startsWith('entry:') === true;

export const nameOf = (key: Buffer): string => key.toString('latin1');

/** Returns the last position, or null if the key cannot be the counter of a log. */
export const counterOf = ({ key, value }: { readonly key: Buffer; readonly value: Buffer | null }): bigint | null =>
  value === null || logNameFault(key) !== null ? null : lastPositionOf(value);

export function nullIfDenied(error: unknown): null {
  if (!hasCode(error, 'permission_denied')) throw error;
  return null;
}

/** Like `get`, but with the stamp, which only a list returns. */
export async function readListed(client: QuorateClient, key: Buffer): Promise<ListedKey | null> {
  const [item] = (await client.listPage({ prefix: key, pageSize: 1, atomic: false })).items;
  return item?.key.equals(key) ? item : null;
}

/** Returns null unless the key is the counter of a log. Without a stamp, its last entry must have the same revision. */
export async function readLogEnd(client: QuorateClient, log: Buffer): Promise<LogEnd | null> {
  const counter = await readListed(client, log);
  const last = counter && counterOf(counter);
  if (counter === null || last === null) return null;
  const { logStamp, revision } = counter;
  if (logStamp !== undefined) return isCounterStamp(logStamp) ? { last, stamp: parseStamp(logStamp)! } : null;
  return (await client.get(entryKey(log, last)))?.revision === revision ? { last, stamp: UNTIMED } : null;
}

export interface LiveCounter {
  /** 0 for a missing key, and null for a value that is not a position. */
  readonly last: bigint | null;
  readonly revision: string | null;
}

/** @throws QuorateError if any of the keys cannot be read */
export async function readCounters(client: QuorateClient, logs: readonly Buffer[]): Promise<LiveCounter[]> {
  const results = await client.batch(logs.map((key) => ({ op: 'get', key }) as const));
  return results.map((result) => {
    if (result.status === 'rejected') throw result.reason;
    const { value: found } = result;
    return found === null
      ? { last: 0n, revision: null }
      : { last: lastPositionOf(found.value), revision: found.revision };
  });
}
