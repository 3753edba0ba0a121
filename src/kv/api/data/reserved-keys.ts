/**
 * The keys under which leases and the queues of locks are stored. They are longer than any key that a request may name,
 * and sort after all of those. Otherwise they are ordinary records, which transactions, migration, backup and
 * verification need not tell apart.
 *
 *   reserved key := 0xff{1025} kind:u8 subject    -- only the subject determines the slot
 */
import { MAX_KEY_BYTES } from '../limits/cluster-limits.ts';

/** The end of the users' keys. No bound of a list is greater. */
export const RESERVED_START: Buffer = Buffer.alloc(MAX_KEY_BYTES + 1, 0xff);

export const Reserved = {
  /** A live lease. The record is empty, and its expiry time is the deadline. */
  Lease: 1,
  /** The names of a lease's keys and locks. It has an expiry time once the lease has ended. */
  Members: 2,
  /** The leases that wait for a lock. The subject is the lock's name. */
  Queue: 3,
} as const;
export type Reserved = (typeof Reserved)[keyof typeof Reserved];

const SUBJECT_AT = RESERVED_START.length + 1;

/** True if a user's key or a reserved key can have this length. */
export function isStoredKeyLength(length: number): boolean {
  const ownLength = length > SUBJECT_AT ? length - SUBJECT_AT : length;
  return ownLength >= 1 && ownLength <= MAX_KEY_BYTES;
}

export const isReserved = (key: Uint8Array): boolean => key.length > MAX_KEY_BYTES;

export const reservedKey = (kind: Reserved, subject: Uint8Array): Buffer =>
  Buffer.concat([RESERVED_START, Buffer.of(kind), subject]);

/** Returns 0 for a user's key. */
export const reservedKindOf = (key: Uint8Array): number => key[SUBJECT_AT - 1] ?? 0;

export const subjectOf = (key: Buffer): Buffer => key.subarray(SUBJECT_AT);
