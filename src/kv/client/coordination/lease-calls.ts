/** The requests on leases and locks. All are safe to repeat. */
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import { leaseTtlMs } from '../../api/data/leases.ts';
import type { ErrorCode } from '../../api/index.ts';
import { formatDuration } from '../../api/text/duration.ts';
import { type Call, jsonBody } from '../calls/call.ts';
import type { ClientContext } from '../context.ts';
import { hasCode, QuorateError } from '../errors.ts';
import { encodeBytes, encodeKeyPath } from '../key-path.ts';
import { notALock } from '../keys/lock-keys.ts';
import { readView } from '../responses.ts';
import type { CallOptions } from '../types.ts';

export interface LeaseGrant {
  readonly id: string;
  readonly ttlMs: number;
}

export interface LeaseInfo extends LeaseGrant {
  /** The time until the lease ends, unless it is renewed. */
  readonly expiresInMs: number;
  /** Includes the names of the locks that it holds. */
  readonly keys: readonly Buffer[];
}

export interface LockInfo {
  /** The holder's description of itself. Null if there is none. */
  readonly holder: string | null;
  /** The holder's fencing token. Null while the lock passes from one holder to the next. */
  readonly token: bigint | null;
  readonly waiters: number;
}

interface LeaseJson {
  readonly id: string;
  readonly expires_in: number;
  readonly keys: readonly string[];
  readonly key_encoding?: 'utf8' | 'base64';
}

interface LockJson {
  readonly holder?: string | null;
  readonly token?: string | null;
  readonly waiters: number;
}

interface LockCall extends Pick<Call, 'onUncertain'> {
  readonly name: Buffer;
  readonly lease: string;
}

export interface Acquire extends LockCall {
  readonly holder: string;
  /** Makes the lock's value differ from that of the lease's earlier acquisitions. */
  readonly sequence: number | undefined;
  /** How long the node waits for the lock. */
  readonly waitMs: number;
  /** Whether the lease stays in the lock's queue after `waitMs` has passed. */
  readonly keepPlace: boolean;
}

interface Release extends LockCall {
  /** The fencing token of the acquisition. */
  readonly token: bigint;
}

const grantOf = (id: string): LeaseGrant => ({ id, ttlMs: leaseTtlMs(id) });

const orNullOn = <T>(code: ErrorCode, result: Promise<T>): Promise<T | null> =>
  result.catch((error: unknown) => (hasCode(error, code) ? null : Promise.reject(error)));

function lockTarget(name: Buffer, ...query: string[]): Pick<Call, 'path' | 'query' | 'slot'> {
  const { path, base64url } = encodeKeyPath(name);
  return { path: `/v1/locks/${path}`, query: base64url ? ['enc=b64url', ...query] : query, slot: slotOfKey(name) };
}

/** Sends lease and lock requests. Callers must have validated the arguments. */
export class LeaseCalls {
  readonly #caller: ClientContext['caller'];
  readonly #credentials: ClientContext['credentials'];
  readonly #newId: ClientContext['newId'];

  constructor({ caller, credentials, newId }: ClientContext) {
    this.#caller = caller;
    this.#credentials = credentials;
    this.#newId = newId;
  }

  /**
   * Retried like a read, because a lease whose id nobody has learned has no effect.
   * @param near a key in whose shard the lease should be stored
   */
  grant(ttlMs: number, options: CallOptions, near?: Buffer): Promise<LeaseGrant> {
    const place = near && { query: [`near=${encodeBytes(near)}`], slot: slotOfKey(near) };
    const body = jsonBody({ ttl: formatDuration(ttlMs) });
    const call: Call = { method: 'POST', path: '/v1/leases', ...place, ...body, safety: 'read' };
    return this.#caller.call(call, options, (response, _, owner) => {
      const { id } = readView<LeaseJson>(response, 'id');
      this.#credentials.rememberLease(id, owner);
      return grantOf(id);
    });
  }

  /** Retried like a read, because a holder must treat a renewal with an unknown outcome as failed anyway. */
  renew(id: string, options: CallOptions): Promise<LeaseGrant> {
    const call: Call = { method: 'POST', path: `/v1/leases/${id}/renew`, lease: id, safety: 'read' };
    return this.#caller.call(call, options, () => grantOf(id));
  }

  inspect(id: string, options: CallOptions): Promise<LeaseInfo | null> {
    const call: Call = { method: 'GET', path: `/v1/leases/${id}`, lease: id, safety: 'read' };
    const info = this.#caller.call(call, options, (response) => {
      const { expires_in: expiresInMs, keys, key_encoding: encoding } = readView<LeaseJson>(response, 'keys');
      return { ...grantOf(id), expiresInMs, keys: keys.map((key) => Buffer.from(key, encoding)) };
    });
    return orNullOn('lease_not_found', info);
  }

  /** Returns false if the last attempt found no such lease. */
  async revoke(id: string, options: CallOptions): Promise<boolean> {
    const call: Call = {
      method: 'DELETE',
      path: `/v1/leases/${id}`,
      lease: id,
      safety: 'repeatable',
      conclusive: ['lease_not_found'],
    };
    const revoked = await orNullOn(
      'lease_not_found',
      this.#caller.call(call, options, () => true),
    );
    this.#credentials.forgetLease(id);
    return revoked !== null;
  }

  /** Returns the fencing token, or null if another lease holds the lock. Throws `conflict` for the name of a record. */
  acquire(request: Acquire, options: CallOptions): Promise<bigint | null> {
    const { name, lease, holder, sequence, waitMs, keepPlace, onUncertain } = request;
    const wait = waitMs > 0 ? [`wait=${waitMs}ms`] : [];
    const call: Call = {
      method: 'POST',
      ...lockTarget(name, `lease=${lease}`, `keep_place=${keepPlace}`, ...wait),
      ...jsonBody({ holder, sequence }),
      lease,
      safety: 'repeatable',
      conclusive: ['lock_held', 'lease_not_found'],
      waitMs,
      onUncertain,
    };
    const token = this.#caller.call(call, options, (response) => BigInt(readView<LockJson>(response, 'token').token!));
    const checked = token.catch((error: unknown) => {
      throw error instanceof QuorateError && error.problem.reason === 'not_a_lock' ? notALock(name) : error;
    });
    return orNullOn('lock_held', checked);
  }

  /**
   * Returns false if the lease did not hold the lock.
   * @throws OutcomeUnknown also if a retry finds that, because an earlier attempt may have released it
   */
  async release({ name, lease, token, onUncertain }: Release, options: CallOptions): Promise<boolean> {
    const target = lockTarget(name, `lease=${lease}`, `token=${token}`);
    const headers = { 'Idempotency-Key': this.#newId() };
    const call: Call = { method: 'DELETE', ...target, headers, lease, safety: 'repeatable', onUncertain };
    const released = this.#caller.call(call, options, (response) => readView<{ released: boolean }>(response).released);
    return (await orNullOn('lease_not_found', orNullOn('lock_not_found', released))) === true;
  }

  inspectLock(name: Buffer, options: CallOptions): Promise<LockInfo | null> {
    const info = this.#caller.call({ method: 'GET', ...lockTarget(name), safety: 'read' }, options, (response) => {
      const { holder = null, token, waiters } = readView<LockJson>(response, 'waiters');
      return { holder, token: token ? BigInt(token) : null, waiters };
    });
    return orNullOn('lock_not_found', info);
  }
}
