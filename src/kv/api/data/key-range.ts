/** Converts keys and prefixes to ranges, and describes the cheapest way to list one. */

import { hashTagEnd, slotOfKey } from '../../../shardctrl/model/slots.ts';
import type { WatchFilter } from '../watch/watch.ts';
import type { KeyRange } from './keys.ts';

/** Returns the smallest byte string above all that start with `prefix`, or null if it is all 0xff. */
export function prefixSuccessor(prefix: Buffer): Buffer | null {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length -= 1;
  if (length === 0) return null;
  const end = Buffer.from(prefix.subarray(0, length));
  end[length - 1]! += 1;
  return end;
}

/** Returns the keys that have the prefix and lie within the bounds. */
export function boundedRange({
  prefix,
  start,
  end,
}: { readonly [Bound in 'prefix' | 'start' | 'end']?: Buffer | undefined }): KeyRange {
  const starts = [prefix ?? Buffer.alloc(0), ...(start ? [start] : [])];
  const ends = [prefix && prefixSuccessor(prefix), end].flatMap((bound) => bound ?? []);
  return { start: starts.sort(Buffer.compare).at(-1)!, end: ends.sort(Buffer.compare)[0] ?? null };
}

/** Returns the part of a list's range that a page covers if it ends at `next`. */
export const rangeUpTo = (
  { start, end, reverse }: KeyRange & { readonly reverse?: boolean | undefined },
  next: Buffer | null,
): KeyRange => (reverse ? { start: next ?? start, end } : { start, end: next ?? end });

export const rangeOf = ({ kind, bytes }: WatchFilter): KeyRange => ({
  start: bytes,
  end: kind === 'key' ? Buffer.concat([bytes, Buffer.of(0)]) : prefixSuccessor(bytes),
});

/** Returns the slot of a range that holds one key, or whose keys all begin with the same hash tag. Otherwise null. */
export function slotOfRange({ start, end }: KeyRange): number | null {
  if (end === null) return null;
  if (end.length === start.length + 1 && end.at(-1) === 0 && hasPrefix(end, start)) return slotOfKey(start);
  const close = hashTagEnd(start);
  if (close === -1) return null;
  const tagged = start.subarray(0, close + 1);
  return end.compare(prefixSuccessor(tagged)!) <= 0 ? slotOfKey(tagged) : null;
}

/** Returns the bound at which a page stops just short of `key`: the next page's start, or its end in a reverse list. */
export const boundBefore = (key: Buffer, reverse: boolean): Buffer =>
  reverse ? Buffer.concat([key, Buffer.of(0)]) : Buffer.from(key);

/** With a range and a limit, the request for a page of keys that need not be a snapshot. */
export const LIST_KEYS = {
  kind: 'list',
  keysOnly: true,
  atomic: false,
  consistency: 'linearizable',
  maxStalenessMs: null,
} as const;

export const hasPrefix = (key: Buffer, prefix: Uint8Array): boolean => key.subarray(0, prefix.length).equals(prefix);

export const isEmptyRange = ({ start, end }: KeyRange): boolean => end !== null && start.compare(end) >= 0;

export const containsRange = ({ start, end }: KeyRange, inner: KeyRange): boolean =>
  inner.start.compare(start) >= 0 && (end === null || (inner.end !== null && inner.end.compare(end) <= 0));

export function commonPrefix(a: Buffer, b: Buffer): Buffer {
  const length = a.findIndex((byte, index) => byte !== b[index]);
  return length < 0 ? a : a.subarray(0, length);
}
