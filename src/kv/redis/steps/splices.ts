/** Finds the bytes that a write changes in a value, so that the others need not be sent and logged. */
import type { SpliceCommand } from '../../api/data/keys.ts';
import type { Stored, Write } from '../keyspace/workspace.ts';
import { toBuffer } from '../protocol/reply.ts';

/** A splice that keeps fewer bytes is hardly shorter than the put. */
const MIN_KEPT_BYTES = 32;

export type Splice = Pick<SpliceCommand, 'headBytes' | 'tailBytes' | 'middle'>;

/**
 * Returns the length of the longest run from 0 in which two strings are equal, up to `max`. It bisects, because comparing
 * slices is far faster than a loop over their characters.
 */
function equalLength(max: number, isEqual: (from: number, to: number) => boolean): number {
  let low = 0;
  for (let high = max; low < high;) {
    const middle = Math.ceil((low + high) / 2);
    if (isEqual(low, middle)) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Returns the splice that turns `stored` into what the write stores, or null if the write should be sent as it is. */
export function spliceOf(write: Write, stored: Stored | null | undefined): Splice | null {
  const old = stored?.value;
  if (write.kind !== 'put' || old === undefined) return null;
  if (!write.expiry.keepsExpiry || write.contentType !== stored!.contentType) return null;
  const { value } = write;
  const maxBytes = Math.min(old.length, value.length);
  if (maxBytes < MIN_KEPT_BYTES) return null;
  const headBytes = equalLength(maxBytes, (from, to) => old.slice(from, to) === value.slice(from, to));
  const tailBytes = equalLength(
    maxBytes - headBytes,
    (from, to) => old.slice(-to, old.length - from) === value.slice(-to, value.length - from),
  );
  if (headBytes + tailBytes < MIN_KEPT_BYTES) return null;
  return { headBytes, tailBytes, middle: toBuffer(value.slice(headBytes, value.length - tailBytes)) };
}
