/**
 * Encodes list cursors: where the next page begins, plus the list's direction and a digest of its bounds, so that a
 * cursor used with another list is rejected. Clients see it as opaque base64url. In a snapshot, a dot and the snapshot's
 * id follow.
 *
 *   cursor = version(1 byte: 1, plus 128 in a reverse list) digest(8 bytes) key(the rest)
 *   digest = first 8 bytes of SHA-256 over u32be(length of start), start, 0 | 1, end
 */
import { createHash } from 'node:crypto';
import { RESERVED_START } from '../../../api/data/reserved-keys.ts';
import type { DeletionCursor, KeyRange } from '../../../api/index.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { decodeBase64 } from '../../../api/text/base64.ts';

const VERSION = 1;
const REVERSE = 0x80;
const DIGEST_BYTES = 8;

function digestOf(bounds: KeyRange): Buffer {
  const startLength = Buffer.alloc(4);
  startLength.writeUInt32BE(bounds.start.length);
  const hash = createHash('sha256').update(startLength).update(bounds.start);
  if (bounds.end === null) hash.update('\0');
  else hash.update('\x01').update(bounds.end);
  return hash.digest().subarray(0, DIGEST_BYTES);
}

export function encodeCursor(bounds: KeyRange, next: Buffer, reverse = false): string {
  return Buffer.concat([Buffer.of(reverse ? VERSION | REVERSE : VERSION), digestOf(bounds), next]).toString(
    'base64url',
  );
}

export const cursorIn = (snapshot: string | undefined, cursor: string): string =>
  snapshot === undefined ? cursor : `${cursor}.${snapshot}`;

/** Reverses `cursorIn`. */
export function splitCursor(text: string): { readonly cursor: string; readonly snapshot: string | undefined } {
  const dot = text.indexOf('.');
  return dot < 0
    ? { cursor: text, snapshot: undefined }
    : { cursor: text.slice(0, dot), snapshot: text.slice(dot + 1) };
}

type CursorDecoding = { readonly ok: true; readonly next: Buffer } | { readonly ok: false; readonly detail: string };

export function decodeCursor(text: string, bounds: KeyRange, reverse = false): CursorDecoding {
  const bytes = decodeBase64(text);
  if (bytes === null || bytes.length < 1 + DIGEST_BYTES) return { ok: false, detail: 'cursor is malformed' };
  if ((bytes[0]! & ~REVERSE) !== VERSION) {
    return { ok: false, detail: `cursor is of version ${bytes[0]}, expected ${VERSION}` };
  }
  if (bytes[0]! >= REVERSE !== reverse) {
    return { ok: false, detail: `cursor belongs to a list in the other direction (reverse=${!reverse})` };
  }
  if (!digestOf(bounds).equals(bytes.subarray(1, 1 + DIGEST_BYTES))) {
    return { ok: false, detail: 'cursor belongs to a list with other bounds (prefix, start, end)' };
  }
  const next = bytes.subarray(1 + DIGEST_BYTES);
  // Without an upper bound, a forged cursor could otherwise reach the reserved keys.
  const toEnd = next.compare(bounds.end ?? RESERVED_START);
  const inside = next.compare(bounds.start) >= 0 && (reverse ? toEnd <= 0 : toEnd < 0);
  return inside ? { ok: true, next } : { ok: false, detail: 'cursor points outside its bounds' };
}

/** Ends the cursor of a range deletion that has passed counters of logs. It cannot occur in base64url. */
const HAS_COUNTERS = '.c';

export const encodeDeletionCursor = (bounds: KeyRange, { key, hasCounters }: DeletionCursor): string =>
  encodeCursor(bounds, key) + (hasCounters ? HAS_COUNTERS : '');

export function decodeDeletionCursor(text: string, bounds: KeyRange): Result<DeletionCursor> {
  const hasCounters = text.endsWith(HAS_COUNTERS);
  const decoded = decodeCursor(hasCounters ? text.slice(0, -HAS_COUNTERS.length) : text, bounds);
  return decoded.ok ? ok({ key: decoded.next, hasCounters }) : fail('invalid_argument', decoded.detail);
}
