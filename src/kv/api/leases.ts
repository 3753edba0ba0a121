/**
 * The names of leases. A lease is stored under its id and its owner, so no other token can address it. The id includes
 * the TTL, so a renewal need not read anything, and an id with another TTL names no lease.
 *
 *   id   := ttl_ms:12 random:20    -- hexadecimal digits
 *   name := id scope               -- the owner's idempotency scope, which is empty without a token
 */

const TTL_DIGITS = 12;
const ID_DIGITS = 32;
export const LEASE_ID = /^[0-9a-f]{32}$/;

export const newLeaseId = (ttlMs: number, randomHex: string): string =>
  ttlMs.toString(16).padStart(TTL_DIGITS, '0') + randomHex.slice(0, ID_DIGITS - TTL_DIGITS);

/** Takes an id or a name. */
export const leaseTtlMs = (lease: string): number => Number.parseInt(lease.slice(0, TTL_DIGITS), 16);

export const leaseIdOf = (name: string): string => name.slice(0, ID_DIGITS);
