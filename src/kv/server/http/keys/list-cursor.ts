/**
 * Encodes list cursors: the first key of the next page, plus a digest of the list's bounds so that a cursor used with
 * other bounds is rejected. Clients see it as opaque base64url.
 *
 *   cursor = version(1 byte: 1) digest(8 bytes) key(the rest)
 *   digest = first 8 bytes of SHA-256 over u32be(length of start), start, 0 | 1, end
 */
import { createHash } from 'node:crypto';
import { decodeBase64 } from '../../../api/base64.js';
import type { KeyRange } from '../../../api/index.js';

const VERSION = 1;
const DIGEST_BYTES = 8;

function digestOf(bounds: KeyRange): Buffer {
  const startLength = Buffer.alloc(4);
  startLength.writeUInt32BE(bounds.start.length);
  const hash = createHash('sha256').update(startLength).update(bounds.start);
  if (bounds.end === null) hash.update('\0');
  else hash.update('\x01').update(bounds.end);
  return hash.digest().subarray(0, DIGEST_BYTES);
}

export function encodeCursor(bounds: KeyRange, next: Buffer): string {
  return Buffer.concat([Buffer.of(VERSION), digestOf(bounds), next]).toString('base64url');
}

type CursorDecoding = { readonly ok: true; readonly next: Buffer } | { readonly ok: false; readonly detail: string };

export function decodeCursor(text: string, bounds: KeyRange): CursorDecoding {
  const bytes = decodeBase64(text);
  if (bytes === null || bytes.length < 1 + DIGEST_BYTES) return { ok: false, detail: 'cursor is malformed' };
  if (bytes[0] !== VERSION) return { ok: false, detail: `cursor is of version ${bytes[0]}, expected ${VERSION}` };
  if (!digestOf(bounds).equals(bytes.subarray(1, 1 + DIGEST_BYTES))) {
    return { ok: false, detail: 'cursor belongs to a list with other bounds (prefix, start, end)' };
  }
  const next = bytes.subarray(1 + DIGEST_BYTES);
  const inside = next.compare(bounds.start) >= 0 && (bounds.end === null || next.compare(bounds.end) < 0);
  return inside ? { ok: true, next } : { ok: false, detail: 'cursor points outside its bounds' };
}
