/**
 * The `incr` command: adds to a counter. A missing key counts as 0; an existing one keeps its type, expiry and lease.
 *
 *   payload := by:i64 [flags:u8 min:i64 max:i64]    -- bit 0: `min` is set; bit 1: `max` is set. Needs level 5.
 */

import { DecodeError } from '../../../../raft/byte-reader.ts';
import { FIRST_LEVEL, LEVEL_5 } from '../../../../shardctrl/index.ts';
import { type CounterBounds, isBounded, isInt64, outOfRange, parseInt64 } from '../../../api/data/counter.ts';
import type { IncrCommand, KvRecord } from '../../../api/data/keys.ts';
import type { KeyAccess } from './key-handle.ts';
import { defineWrite, expiryTime } from './write.ts';

/** One more than the longest counter, so that a large value is rejected without decoding all of it. */
const EXAMINED_BYTES = 21;

const PLAIN_BYTES = 8;
const FLAGS_AT = 8;
const MIN_AT = 9;
const MAX_AT = 17;
const BOUNDED_BYTES = 25;
const MIN_FLAG = 1;
const MAX_FLAG = 2;

/** Returns 0 for a missing key, and null if the value is not a counter. */
const countOf = (record: KvRecord | null): bigint | null =>
  record === null ? 0n : parseInt64(record.value.toString('latin1', 0, EXAMINED_BYTES));

/** Returns the revision. `expiresMs` applies only if the key is created. */
export const storeCount = (key: KeyAccess, old: KvRecord | null, count: bigint, expiresMs: number): number =>
  key.put(Buffer.from(String(count)), old?.contentType ?? 'text/plain', old?.expiresMs ?? expiresMs, old?.lease);

function decodeBounds(payload: Buffer): CounterBounds {
  if (payload.length !== BOUNDED_BYTES) throw new DecodeError(`has an increment of ${payload.length} bytes`);
  const flags = payload[FLAGS_AT]!;
  if (flags === 0 || flags > (MIN_FLAG | MAX_FLAG)) throw new DecodeError(`has unknown bounds ${flags}`);
  return {
    ...((flags & MIN_FLAG) !== 0 && { min: payload.readBigInt64LE(MIN_AT) }),
    ...((flags & MAX_FLAG) !== 0 && { max: payload.readBigInt64LE(MAX_AT) }),
  };
}

export const incr = defineWrite<IncrCommand>({
  kind: 'incr',
  tag: 20,
  level: FIRST_LEVEL,
  extension: { level: LEVEL_5, isUsedBy: isBounded },
  results: ['incremented', 'not_a_number'],
  addsData: true,
  takesTtl: true,
  payload(command) {
    const { by, min, max } = command;
    const bytes = Buffer.allocUnsafe(isBounded(command) ? BOUNDED_BYTES : PLAIN_BYTES);
    bytes.writeBigInt64LE(by);
    if (bytes.length === PLAIN_BYTES) return bytes;
    bytes[FLAGS_AT] = (min === undefined ? 0 : MIN_FLAG) | (max === undefined ? 0 : MAX_FLAG);
    bytes.writeBigInt64LE(min ?? 0n, MIN_AT);
    bytes.writeBigInt64LE(max ?? 0n, MAX_AT);
    return bytes;
  },
  build(key, condition, idempotency, payload, ttlMs) {
    const bounds = payload.length === PLAIN_BYTES ? null : decodeBounds(payload);
    return { kind: 'incr', key, by: payload.readBigInt64LE(), ttlMs, condition, idempotency, ...bounds };
  },
  apply(key, command) {
    const old = key.read();
    const count = countOf(old);
    if (count === null) return { kind: 'not_a_number' };
    const sum = count + command.by;
    // The bounds come first, so that a sum above `max` is out of range even if it also overflows.
    const detail = outOfRange(command.key, sum, command);
    if (detail !== null) return { kind: 'refused', error: { code: 'out_of_range', detail } };
    if (!isInt64(sum)) return { kind: 'not_a_number' };
    const value = String(sum);
    const newExpiresMs = expiryTime(command, key.clockMs);
    const revision = storeCount(key, old, sum, newExpiresMs);
    const expiresMs = old === null ? newExpiresMs : old.expiresMs;
    const result = { kind: 'incremented', value, revision, version: key.version } as const;
    return expiresMs === 0 ? result : { ...result, expiresInMs: expiresMs - key.clockMs };
  },
});
