/** Decodes keys from URLs (percent-encoded or base64url) and renders keys and values as JSON. */
import { isUtf8 } from 'node:buffer';
import { leaseIdOf } from '../../../api/data/leases.ts';
import { entryKey } from '../../../api/data/log-keys.ts';
import type { ListedItem } from '../../../api/index.ts';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { fail } from '../../../api/result.ts';
import { decodeBase64 } from '../../../api/text/base64.ts';
import { decodePercent } from '../server/percent.ts';
import type { Query } from '../server/query.ts';
import type { Rejection } from '../server/response.ts';

/** The successor of the longest key is one byte longer and a legal bound of a range. */
export const MAX_BOUND_BYTES = MAX_KEY_BYTES + 1;

const SHORT_VALUE_BYTES = 1_024;

export type KeyDecoding = { readonly ok: true; readonly key: Buffer } | Rejection;

/** Percent-decodes `text[from..to)`, then base64url-decodes it if requested. `what` names the input in errors. */
export function decodeKey(
  text: string,
  from: number,
  to: number,
  source: {
    readonly plusIsSpace: boolean;
    readonly base64url: boolean;
    readonly what: string;
    readonly bytesMax: number;
  },
): KeyDecoding {
  // The longest encoding, fully escaped base64url, takes four characters per byte plus padding.
  if (to - from > source.bytesMax * 4 + 8) return tooLarge(source.what, source.bytesMax);
  let key = decodePercent(text, from, to, source.plusIsSpace);
  if (key === null) {
    return fail('invalid_key', `${source.what} has a malformed percent-escape, or a raw # (write %23)`);
  }
  if (source.base64url) {
    key = decodeBase64(key.toString('latin1'));
    if (key === null) return fail('invalid_key', `${source.what} is not base64url or base64 (RFC 4648)`);
  }
  if (key.length > source.bytesMax) return tooLarge(source.what, source.bytesMax);
  return { ok: true, key };
}

function tooLarge(what: string, bytesMax: number): Rejection {
  return fail('key_too_large', `${what} is longer than ${bytesMax} bytes`);
}

/** Returns `"key":…,"key_encoding":…` without braces. */
export function keyMembers(key: Buffer): string {
  if (isUtf8(key)) return `"key":${JSON.stringify(key.toString('utf8'))},"key_encoding":"utf8"`;
  return `"key":"${key.toString('base64')}","key_encoding":"base64"`;
}

/** Returns `"value":…,"encoding":…` without braces. */
function valueMembers(value: Buffer): string {
  if (isText(value)) return `"value":${JSON.stringify(value.toString('utf8'))},"encoding":"utf8"`;
  return `"value":"${value.toString('base64')}","encoding":"base64"`;
}

/**
 * Decides between text and base64. JSON takes six bytes for a control character, so as text, 4 MiB of zeros would make
 * a response of 24 MiB.
 */
function isText(value: Buffer): boolean {
  if (!isUtf8(value)) return false;
  if (value.length <= SHORT_VALUE_BYTES) return true;
  let controls = 0;
  for (let i = 0; i < value.length; i++) {
    const byte = value[i]!;
    if (byte < 0x20 && byte !== 0x09 && byte !== 0x0a && byte !== 0x0d) controls++;
  }
  return controls <= value.length / 8;
}

export const revisionMembers = ({ revision, version }: Pick<ListedItem, 'revision' | 'version'>): string =>
  `"revision":"${revision}","version":${version}`;

/** Returns `,"expires_in":…`, or nothing for a key that never expires. */
export const expiryMember = ({ expiresInMs = null }: { readonly expiresInMs?: number | null }): string =>
  expiresInMs === null ? '' : `,"expires_in":${Math.max(0, Math.ceil(expiresInMs))}`;

/** Returns the members of a list item other than its key, without braces. */
export function recordMembers(record: Omit<ListedItem, 'key' | 'expiresMs'>, withValue: boolean): string {
  const value = withValue ? `${valueMembers(record.value)},` : '';
  const expiry = record.lease === undefined ? expiryMember(record) : `,"lease":"${leaseIdOf(record.lease)}"`;
  return `${value}${revisionMembers(record)},"content_type":${JSON.stringify(record.contentType)}${expiry}`;
}

/** Decodes a key in a query parameter. Returns null if the parameter is absent or empty. */
export function keyParameter(query: Query, name: string, base64url: boolean, bytesMax: number): KeyDecoding | null {
  const raw = query.get(name) ?? '';
  if (raw === '') return null;
  return decodeKey(raw, 0, raw.length, { plusIsSpace: !base64url, base64url, what: name, bytesMax });
}

/** Describes the entry that was appended to `log`. */
export const entryMembers = (log: Buffer, { position, revision }: { position: string; revision: number }): string =>
  `"position":"${position}",${keyMembers(entryKey(log, position))},"revision":"${revision}"`;
