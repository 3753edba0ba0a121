/** Idempotency keys for the writes that a node makes up itself. */
import { FINGERPRINT_BYTES } from '../format/idempotency-codec.ts';
import type { Idempotency } from './keys.ts';

/** Lets the router retry a write that must not take effect twice. No other request has the key, so it needs no fingerprint. */
export const newIdempotency = (drawBytes: (length: number) => Buffer): Idempotency => ({
  key: drawBytes(12).toString('hex'),
  fingerprint: new Uint8Array(FINGERPRINT_BYTES),
});
