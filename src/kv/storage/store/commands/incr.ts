/** The `incr` command: adds to a counter. A missing key counts as 0; an existing one keeps its type, expiry and lease. */

import { DecodeError } from '../../../../raft/byte-reader.js';
import { FIRST_LEVEL } from '../../../../shardctrl/index.js';
import { isInt64, parseInt64 } from '../../../api/data/counter.js';
import type { IncrCommand, KvRecord } from '../../../api/data/keys.js';
import { defineWrite, expiryTime, type KeyAccess } from './write.js';

/** One more than the longest counter, so that a large value is rejected without decoding all of it. */
const EXAMINED_BYTES = 21;

/** Returns 0 for a missing key, and null if the value is not a counter. */
export const countOf = (record: KvRecord | null): bigint | null =>
  record === null ? 0n : parseInt64(record.value.toString('latin1', 0, EXAMINED_BYTES));

/** Returns the revision. `expiresMs` applies only if the key is created. */
export const storeCount = (key: KeyAccess, old: KvRecord | null, count: bigint, expiresMs: number): number =>
  key.put(Buffer.from(String(count)), old?.contentType ?? 'text/plain', old?.expiresMs ?? expiresMs, old?.lease);

export const incr = defineWrite<IncrCommand>({
  kind: 'incr',
  tag: 20,
  level: FIRST_LEVEL,
  results: ['incremented', 'not_a_number'],
  addsData: true,
  takesTtl: true,
  payload({ by }) {
    const bytes = Buffer.allocUnsafe(8);
    bytes.writeBigInt64LE(by);
    return bytes;
  },
  build(key, condition, idempotency, payload, ttlMs) {
    if (payload.length !== 8) throw new DecodeError(`has an increment of ${payload.length} bytes`);
    return { kind: 'incr', key, by: payload.readBigInt64LE(), ttlMs, condition, idempotency };
  },
  apply(key, command) {
    const { by } = command;
    const old = key.read();
    const count = countOf(old);
    if (count === null || !isInt64(count + by)) return { kind: 'not_a_number' };
    const value = String(count + by);
    const expiresMs = old?.expiresMs ?? expiryTime(command, key.clockMs);
    const revision = storeCount(key, old, count + by, expiresMs);
    const result = { kind: 'incremented', value, revision, version: key.version } as const;
    return expiresMs === 0 ? result : { ...result, expiresInMs: expiresMs - key.clockMs };
  },
});
