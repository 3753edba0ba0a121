/**
 * The names of leases. A lease is stored under its id and its owner, so no other token can address it. The id includes
 * the TTL, so a renewal need not read anything, and an id with another TTL names no lease.
 *
 *   id   := ttl_ms:12 random:20    -- hexadecimal digits
 *   name := id scope               -- the owner's idempotency scope, which is empty without a token
 */

import type { ApiError, Result } from '../result.ts';
import type { Idempotency, RequestContext } from './keys.ts';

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

/** Returns the value of a lock's key. The lease may be given by name or by id. */
export const lockValue = (lease: string, holder: string, sequence?: number): string =>
  JSON.stringify({ id: leaseIdOf(lease), holder, sequence });

/**
 * Returns the holder's description, or null if the key is not a lock. A key is a lock if it has exactly the value that a
 * grant to its lease would store. Replicas reject writes by this rule, so changing it needs a new feature level.
 */
export function lockHolderOf(value: Buffer | null, lease: string | undefined): string | null {
  if (value === null || lease === undefined) return null;
  // Other values can be large, and are told apart without parsing them.
  const start = `{"id":"${leaseIdOf(lease)}","holder":"`;
  if (value.toString('latin1', 0, start.length) !== start) return null;
  const text = value.toString();
  try {
    const { holder, sequence } = JSON.parse(text);
    return text === lockValue(lease, holder, sequence) ? holder : null;
  } catch {
    return null;
  }
}

/** Names a lock in a message, by the start of a long name. */
export const quotedLockName = (name: Buffer): string => JSON.stringify(name.toString('utf8', 0, 100));

/** The error of a write to the key of a held lock. The holder's lease may be given by name or by id. */
export function writeToHeldLock(key: Buffer, lease: string): Pick<ApiError, 'code' | 'detail'> {
  const id = leaseIdOf(lease);
  return {
    code: 'lock_held',
    detail:
      `the key ${quotedLockName(key)} stores a held lock, and cannot be written or deleted; to break the lock, end its ` +
      `holder's lease with 'quorate lease revoke ${id} --force' or DELETE /v1/admin/leases/${id}`,
  };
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
