/**
 * The names of leases. A lease is stored under its id and its owner, so no other token can address it. The id includes
 * the TTL, so a renewal need not read anything, and an id with another TTL names no lease.
 *
 *   id   := ttl_ms:12 random:20    -- hexadecimal digits
 *   name := id scope               -- the owner's idempotency scope, which is empty without a token
 */

import type { ApiError, Result } from '../result.js';
import type { Idempotency, RequestContext } from './keys.js';

const TTL_DIGITS = 12;
export const LEASE_ID_DIGITS = 32;
export const LEASE_ID = /^[0-9a-f]{32}$/;
export const LEASE_NAME = /^[0-9a-f]{32}(?:[0-9a-f]{16} )?$/;
/**
 * The lease ids that a write may name. Spaces are excluded, or a client could append the scope of another token to an
 * id and so address that token's lease.
 */
export const LEASE_ID_TEXT = /^[\x21-\x7e]{1,64}$/;
const SCOPE = /[0-9a-f]{16} $/;

export const newLeaseId = (ttlMs: number, randomHex: string): string =>
  ttlMs.toString(16).padStart(TTL_DIGITS, '0') + randomHex.slice(0, LEASE_ID_DIGITS - TTL_DIGITS);

/** Returns the TTL that is encoded in a lease's id or name. */
export const leaseTtlMs = (lease: string): number => Number.parseInt(lease.slice(0, TTL_DIGITS), 16);

export const leaseIdOf = (name: string): string => name.replace(SCOPE, '');

/** Returns the holder's description, or null if the key is not a lock. The value of a lock names the key's lease. */
export function lockHolderOf(value: Buffer | null, lease: string | undefined): string | null {
  if (lease === undefined) return null;
  try {
    const { id, holder } = JSON.parse(`${value}`);
    return id === leaseIdOf(lease) && typeof holder === 'string' ? holder : null;
  } catch {
    return null;
  }
}

/** Returns null if `id` is malformed. */
export const leaseName = (id: string, scope: string): string | null => (LEASE_ID.test(id) ? id + scope : null);

/** One error for malformed, ended and foreign leases, so that a caller cannot discover another token's leases. */
export const leaseNotFound = (id: string): ApiError => ({
  code: 'lease_not_found',
  detail: `the lease ${JSON.stringify(id.slice(0, 2 * LEASE_ID_DIGITS))} has ended, or was not granted to this token`,
});

export interface LeaseState {
  /** The time until the lease's deadline. It is 1 if the deadline has passed but the lease has not been ended yet. */
  readonly expiresInMs: number;
  readonly keys: readonly Buffer[];
}

export interface GrantRequest {
  readonly ttlMs: number;
  readonly scope: string;
  /** A key in whose shard the lease should be stored. */
  readonly near?: Buffer | undefined;
}

export interface LockTarget {
  readonly name: Buffer;
  readonly lease: string;
}

export interface AcquireRequest extends LockTarget {
  readonly holder: string;
  /** Stored in the lock's value, to tell the acquisitions of one lease apart. 0 for none. */
  readonly sequence: number;
  /** 0 to fail at once if the lock is held. The wait comes on top of the request's timeout. */
  readonly waitMs: number;
  /** Leaves the lease in the queue after the wait. */
  readonly keepsPlace: boolean;
}

export interface ReleaseRequest extends LockTarget {
  /** The fencing token of the acquisition to release. Null releases any, and also leaves the queue. */
  readonly token: number | null;
  readonly idempotency: Idempotency | null;
}

export interface LockState {
  /** Null between a deletion of the lock's key and the next grant. */
  readonly holder: { readonly description: string | null; readonly token: number } | null;
  readonly waiters: number;
}

type Call<Input, Output> = (input: Input, context: RequestContext) => Promise<Result<Output>>;

/** Leases are given by name. See docs/design/leases.md. */
export interface LeaseService {
  /** Returns the id. */
  readonly grant: Call<GrantRequest, string>;
  readonly renew: Call<string, null>;
  readonly describe: Call<string, LeaseState>;
  /** Resolves once the keys are deleted and the locks released. */
  readonly revoke: Call<string, null>;
  /** Returns the fencing token. */
  readonly acquire: Call<AcquireRequest, number>;
  /** Returns true if the lease held the lock, and false if it was waiting. */
  readonly release: Call<ReleaseRequest, boolean>;
  readonly describeLock: Call<Buffer, LockState>;
}
