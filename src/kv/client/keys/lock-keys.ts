/**
 * Keeps locks and data apart. A lock is stored in the key with its name, and the server treats any key of that name as
 * a held lock. A waiter would therefore wait for a record forever, and writing a lock's key breaks the lock.
 */
import { lockHolderOf } from '../../api/data/leases.js';
import type { ClientContext } from '../context.js';
import { clientError } from '../errors.js';

interface Stored {
  readonly value: Buffer | null;
  readonly lease?: string;
}

const nameClash = (key: Buffer, problem: string) =>
  clientError('conflict', `${problem}; a lock needs a key of its own, such as locks/${key}`);

export const notALock = (key: Buffer) => nameClash(key, `the value of ${key} is not a lock`);

/** Returns the description of a lock's holder. Throws `conflict` if the key stores anything else. */
export function checkedHolder(key: Buffer, stored: Stored): string {
  const holder = lockHolderOf(stored.value, stored.lease);
  if (holder === null) throw notALock(key);
  return holder;
}

/**
 * Throws `conflict` if a write would change the key of a lock. A delete is allowed, as the way to break a lock.
 * @param stored the key's record, if the caller has read it. Without it, only this client's own locks are detected.
 */
export function checkNotLock(context: ClientContext, op: string, key: Buffer, stored?: Stored | null): void {
  if (op === 'get' || op === 'delete') return;
  const isOwn = context.heldLocks.size > 0 && context.heldLocks.has(key.toString('latin1'));
  if (isOwn || (stored && lockHolderOf(stored.value, stored.lease) !== null)) {
    throw nameClash(key, `cannot write ${key}, because that key stores a held lock`);
  }
}
