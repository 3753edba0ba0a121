/**
 * Fingerprints a write, so that a shard can tell a retry from another request with the same idempotency key. The
 * fingerprint is the same whether the write arrives alone or in a batch. It is stored, so its input must not change.
 */

import { hash } from 'node:crypto';
import { isBounded } from '../../../api/data/counter.ts';
import type { CopyCommand } from '../../../api/data/keys.ts';
import type { LogDeletionRequest } from '../../../api/data/logs.ts';
import { FINGERPRINT_BYTES } from '../../../api/format/idempotency-codec.ts';
import { formatStamp } from '../../../api/format/log-stamp.ts';
import type { ClientWrite, KeyRange, KvWrite } from '../../../api/index.ts';
import { CONTENT_TYPE_DEFAULT } from '../server/request-headers.ts';
import type { Lifetime } from './expiry.ts';

export type RequestedWrite = KvWrite & (ClientWrite | CopyCommand);

/**
 * Gives a new write the idempotency key and its fingerprint, unless the key is null, and returns the write.
 * @param headerType the `Content-Type` header of a DELETE, which is part of its fingerprint
 */
export function withIdempotency(write: RequestedWrite, key: string | null, headerType = CONTENT_TYPE_DEFAULT): KvWrite {
  if (key === null) return write;
  const { kind, condition } = write;
  const expiry = 'ttlMs' in write ? expiryField(write) : 0;
  const revision = condition.kind === 'revision' ? condition.revision : '';
  const type = 'contentType' in write ? write.contentType : headerType;
  // JSON keeps the boundaries between the fields unambiguous.
  const fields = JSON.stringify([kind.toUpperCase(), expiry, condition.kind, revision, type]);
  return Object.assign(write, { idempotency: { key, fingerprint: digest(withArguments(fields, write)) } });
}

/** Appends the arguments that only this kind of write has. */
function withArguments(fields: string, write: RequestedWrite): string | Buffer {
  switch (write.kind) {
    case 'put':
    case 'append':
      return joined(fields, write.value);
    case 'copy':
      return joined(`${fields}${formatStamp(write.stamp)} `, write.value);
    case 'incr':
      return fields + (isBounded(write) ? [write.by, write.min, write.max].join() : write.by);
    case 'delete':
    case 'touch':
      return fields;
  }
}

/** Uses `expires_at` as the client sent it. In cluster time, it could differ between a request and its retry. */
const expiryField = ({ ttlMs, expiresAtMs, keepsExpiry, lease }: Lifetime): number | string =>
  lease ?? (keepsExpiry ? 'keep' : expiresAtMs === undefined ? ttlMs : `at ${expiresAtMs}`);

/** @param body the validated body, whose fields are in the order of its schema */
export const txnFingerprint = (body: object): Uint8Array => digest(JSON.stringify(['TXN', body]));

export const releaseFingerprint = (lease: string, token: number | null): Uint8Array =>
  digest(JSON.stringify(['RELEASE', lease, token]));

export const rangeDeletionFingerprint = ({ start, end }: KeyRange, cursor: string): Uint8Array =>
  digest(JSON.stringify(['DELETE_RANGE', start.toString('base64'), end?.toString('base64'), cursor]));

export const logDeletionFingerprint = ({ before, force, rest }: LogDeletionRequest): Uint8Array =>
  digest(['DELETE_LOG', before, force, rest?.start, rest?.end].join());

function joined(text: string, bytes: Uint8Array): Buffer {
  const at = Buffer.byteLength(text);
  const all = Buffer.allocUnsafe(at + bytes.length);
  all.write(text);
  all.set(bytes, at);
  return all;
}

/** The first 16 bytes of the SHA-256. A hash object or a binary result would each cost a native allocation. */
function digest(input: string | Buffer): Uint8Array {
  const text = hash('sha256', input, 'binary');
  const bytes = new Uint8Array(FINGERPRINT_BYTES);
  for (let i = 0; i < FINGERPRINT_BYTES; i++) bytes[i] = text.charCodeAt(i);
  return bytes;
}
