/** One step of a mirror's full copy: compares the next keys of both clusters. */

import { prefixSuccessor } from '../../api/data/key-range.ts';
import { isMirrorKey } from '../../api/data/mirror-keys.ts';
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import type { ListedKey, ListedPage, QuorateClient } from '../../client/index.ts';
import type { Change } from './change-set.ts';
import { fromSource } from './error-origin.ts';
import type { MirroredLogs } from './mirrored-logs.ts';

const PAGE_KEYS = 1_000;
/** The two pages are read at different times, and expiries arrive as remaining durations. */
const EXPIRY_TOLERANCE_MS = 1_000;

const isLeased = ({ lease }: ListedKey): boolean => lease !== undefined;

function isCopyOf(original: ListedKey, copy: ListedKey | undefined): boolean {
  if (copy === undefined || isLeased(copy) || copy.contentType !== original.contentType) return false;
  const [expected, actual] = [original.expiresInMs, copy.expiresInMs];
  const expiresAlike =
    expected === null || actual === null ? expected === actual : Math.abs(expected - actual) <= EXPIRY_TOLERANCE_MS;
  return expiresAlike && original.value!.equals(copy.value!);
}

/** Skips pages without items, which a range of expired keys can cause. */
async function firstPage(client: QuorateClient, prefix: Buffer, start: Buffer): Promise<ListedPage> {
  const range = { prefix, start, pageSize: PAGE_KEYS, atomic: false };
  let page = await client.listPage(range);
  while (page.items.length === 0 && page.cursor !== null)
    page = await client.listPage({ ...range, cursor: page.cursor });
  return page;
}

/**
 * Returns the changes that make the destination equal the source from `start` up to `next`.
 * `next` is null at the end of the prefix. `leased` counts the keys that are left out.
 * @param nowMs returns the Unix time by the destination's clock
 */
export async function comparePage(
  { source, destination, prefix }: { source: QuorateClient; destination: QuorateClient; prefix: Buffer },
  start: Buffer,
  nowMs: () => number,
  logs: MirroredLogs,
): Promise<{ readonly changes: readonly Change[]; readonly next: Buffer | null; readonly leased: number }> {
  const reading = firstPage(source, prefix, start).then((page) => ({ ...page, readMs: nowMs() }), fromSource);
  const pages = await Promise.all([reading, firstPage(destination, prefix, start)]);
  // Beyond the end of the shorter page, a key that seems to be missing may be on the next one.
  const [last] = pages
    .flatMap(({ items, cursor }) => (cursor === null ? [] : [items.at(-1)!.key]))
    .sort(Buffer.compare);
  const isCompared = ({ key }: ListedKey) => !isMirrorKey(key) && (last === undefined || key.compare(last) <= 0);
  const byKey = ({ items }: ListedPage) =>
    new Map(items.filter(isCompared).map((item) => [item.key.toString('latin1'), item]));
  const [originals, copies] = [byKey(pages[0]), byKey(pages[1])];
  const leased = [...originals].filter(([, item]) => isLeased(item));
  for (const [name] of leased) originals.delete(name);
  const changes: Change[] = [];
  for (const [name, item] of originals) {
    const expiresAtMs = item.expiresInMs === null ? 0 : pages[0].readMs + item.expiresInMs;
    const copy = copies.get(name);
    const isCopied = isCopyOf(item, copy) && logs.haveSameStamp(item, copy!);
    changes.push(...logs.changesFor({ ...item, value: item.value!, expiresAtMs }, item.revision, isCopied));
  }
  for (const [name, { key }] of copies)
    if (!originals.has(name)) changes.push(...logs.changesFor({ key, value: null }));
  return { changes, next: last === undefined ? null : keyAfter(last), leased: leased.length };
}

/** Returns the smallest valid key above `key`, or null if there is none. */
const keyAfter = (key: Buffer): Buffer | null =>
  key.length < MAX_KEY_BYTES ? Buffer.concat([key, Buffer.of(0)]) : prefixSuccessor(key);
