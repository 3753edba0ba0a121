/**
 * Fingerprints a write, so that a shard can tell a retry from another request with the same idempotency key. The
 * fingerprint is the same whether the write arrives alone or in a batch. It is stored, so its input must not change.
 */
import { createHash, type Hash } from 'node:crypto';
import type { KvWrite } from '../../api/index.js';
import { CONTENT_TYPE_DEFAULT } from '../server/request-headers.js';

/**
 * Returns the write with the idempotency key and its fingerprint, or unchanged if the key is null.
 * @param headerType the `Content-Type` header of a DELETE, which is part of its fingerprint
 */
export function withIdempotency(write: KvWrite, key: string | null, headerType = CONTENT_TYPE_DEFAULT): KvWrite {
  if (key === null) return write;
  const { kind, condition } = write;
  // JSON keeps the boundaries between the fields unambiguous.
  const fields = JSON.stringify([
    kind.toUpperCase(),
    kind === 'delete' ? 0 : write.ttlMs,
    condition.kind,
    condition.kind === 'revision' ? condition.revision : '',
    kind === 'put' ? write.contentType : headerType,
  ]);
  const hash = createHash('sha256').update(fields);
  if (kind === 'put') hash.update(write.value);
  if (kind === 'incr') hash.update(String(write.by));
  return { ...write, idempotency: { key, fingerprint: truncate(hash) } };
}

/** @param body the validated body, whose fields are in the order of its schema */
export const txnFingerprint = (body: object): Uint8Array =>
  truncate(createHash('sha256').update(JSON.stringify(['TXN', body])));

const truncate = (hash: Hash): Uint8Array => new Uint8Array(hash.digest().subarray(0, 16));
