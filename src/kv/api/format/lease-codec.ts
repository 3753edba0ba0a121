/**
 * Encodes the values of reserved keys (see ../reserved-keys.ts). They are part of the backup format.
 *
 *   members := (is_lock:u8 length:u16le key)*
 *   queue   := the JSON array of the waiters, first one first
 */
import * as z from 'zod';
import { ByteReader, DecodeError } from '../../../raft/byte-reader.ts';
import type { KvRecord, LeaseMember } from '../data/keys.ts';
import { LEASE_NAME } from '../data/leases.ts';
import { RESERVED_START, Reserved, reservedKey, reservedKindOf, subjectOf } from '../data/reserved-keys.ts';
import { MAX_KEY_BYTES, MAX_LEASE_KEYS } from '../limits/cluster-limits.ts';
import { ByteWriter } from './byte-writer.ts';

export const leaseKey = (lease: string): Buffer => reservedKey(Reserved.Lease, Buffer.from(lease));
export const membersKey = (lease: string): Buffer => reservedKey(Reserved.Members, Buffer.from(lease));
export const queueKey = (name: Uint8Array): Buffer => reservedKey(Reserved.Queue, name);

export function encodeMembers(members: Iterable<LeaseMember>): Buffer {
  const writer = new ByteWriter();
  for (const { key, isLock } of members) writer.u8(Number(isLock)).bytes16(key);
  return writer.done();
}

/** Returns views into `bytes`. Throws `DecodeError`. */
export function decodeMembers(bytes: Uint8Array): LeaseMember[] {
  const members: LeaseMember[] = [];
  for (const reader = new ByteReader(bytes); reader.remaining > 0;) {
    const member = { isLock: reader.u8('member') === 1, key: reader.bytes16('member') };
    if (member.key.length < 1 || member.key.length > MAX_KEY_BYTES) throw new DecodeError('has an invalid member');
    members.push(member);
  }
  return members;
}

const waiterSchema = z.strictObject({
  lease: z.string().regex(LEASE_NAME),
  holder: z.string(),
  sequence: z.int().min(1).optional(),
  /** The cluster time at which the waiter loses its place. */
  untilMs: z.int().min(0),
});
export type Waiter = z.infer<typeof waiterSchema>;

export const encodeQueue = (waiters: readonly Waiter[]): Buffer => Buffer.from(JSON.stringify(waiters));

export const decodeQueue = (bytes: Buffer | undefined): Waiter[] =>
  bytes === undefined ? [] : JSON.parse(bytes.toString());

/** True if requests could have stored this record under this reserved key. Replicas rely on that. */
export function isValidReserved(key: Buffer, { value, expiresMs, lease }: KvRecord): boolean {
  if (lease !== undefined || !RESERVED_START.equals(key.subarray(0, RESERVED_START.length))) return false;
  const isLease = LEASE_NAME.test(subjectOf(key).toString('latin1'));
  try {
    switch (reservedKindOf(key)) {
      case Reserved.Lease:
        return isLease && expiresMs > 0;
      case Reserved.Members:
        return isLease && decodeMembers(value).length <= MAX_LEASE_KEYS;
      case Reserved.Queue:
        return expiresMs === 0 && z.validate(z.array(waiterSchema), decodeQueue(value));
      default:
        return false;
    }
  } catch (error) {
    if (error instanceof DecodeError || error instanceof SyntaxError) return false;
    throw error;
  }
}

/** The `untilMs` of a waiter that keeps its place until it leaves or its lease ends. */
export const FOREVER_MS = Number.MAX_SAFE_INTEGER;
