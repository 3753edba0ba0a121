/**
 * Keeps locks and data apart. A lock is stored in the key with its name, and the server treats any key of that name as
 * a held lock. A waiter would therefore wait for a record forever. The server rejects writes to a held lock, but only
 * after the function of an `update` has taken the lock's value for a record.
 */
import { lockHolderOf, writeToHeldLock } from '../../api/data/leases.ts';
import type { OpName } from '../../api/index.ts';
import type { ClientContext } from '../context.ts';
import { clientError } from '../errors.ts';

interface Stored {
  readonly value: Buffer | null;
  readonly lease?: string;
}

/** A delete is left to the server: unlike a write, it cannot be the result of taking the lock for a record. */
const ALLOWED_ON_LOCK: Record<OpName, boolean> = {
  get: true,
  put: false,
  delete: true,
  incr: false,
  touch: false,
  append: false,
};

const nameClash = (key: Buffer, problem: string) =>
  clientError('conflict', `${problem}; a lock needs a key of its own, such as locks/${key}`);

/** Returns the lease with which this client holds the lock, if it does. */
const ownLeaseOf = ({ heldLocks }: ClientContext, key: Buffer): string | undefined =>
  heldLocks.size > 0 ? heldLocks.get(key.toString('latin1'))?.lease : undefined;

export const notALock = (key: Buffer) => nameClash(key, `the value of ${key} is not a lock`);

/** Returns the description of a lock's holder. Throws `conflict` if the key stores anything else. */
export function checkedHolder(key: Buffer, stored: Stored): string {
  const holder = lockHolderOf(stored.value, stored.lease);
  if (holder === null) throw notALock(key);
  return holder;
}

/**
 * Throws `lock_held` if a write would change the key of a lock.
 * @param stored the key's record, if the caller has read it. Without it, only this client's own locks are detected.
 */
export function checkNotLock(context: ClientContext, op: OpName, key: Buffer, stored?: Stored | null): void {
  if (ALLOWED_ON_LOCK[op]) return;
  const isStoredLock = stored && lockHolderOf(stored.value, stored.lease) !== null;
  const lease = isStoredLock ? stored.lease : ownLeaseOf(context, key);
  if (lease === undefined) return;
  const { code, detail } = writeToHeldLock(key, lease);
  // The client has not asked the cluster, and learns that its lock was broken only when it next renews the lease.
  throw clientError(
    code,
    isStoredLock ? detail : `this client has not released its lock, so as far as it knows, ${detail}`,
  );
}

/** Throws `conflict` for a lock of this client. Its value is valid JSON, which the caller would take for the record. */
export function checkJsonRead(context: ClientContext, key: Buffer): void {
  if (ownLeaseOf(context, key) !== undefined)
    throw nameClash(key, `cannot read ${key} as a record, because that key stores a held lock`);
}
