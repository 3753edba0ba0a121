/** Records with valid checksums that no request could have stored. */

import { leaseKey, membersKey, queueKey } from '../../../../src/kv/api/format/lease-codec.ts';
import { encodeRemoval, type PageRecord } from '../../../../src/kv/api/format/page-codec.ts';
import { MAX_VALUE_BYTES } from '../../../../src/kv/api/limits/cluster-limits.ts';
import { idempotencyRecord, keyRecord } from './sample-backup.ts';

const LEASE = '1'.repeat(32);
const replaying = (result: object) => () => idempotencyRecord('k', 'once', 9e15, result);
const committed = { kind: 'committed', succeeded: true, results: [], positions: [] };

export const FORGED_RECORDS: Readonly<Record<string, () => PageRecord>> = {
  'a long key': () => keyRecord('k'.repeat(1_025)),
  'a long key that is not reserved': () => keyRecord('k'.repeat(1_100)),
  'a key with a malformed lease': () => keyRecord('k', 0, { lease: 'a\r\nb' }),
  'a lease that never expires': () => keyRecord(leaseKey(LEASE)),
  'a lease with truncated members': () => keyRecord(membersKey(LEASE), 0, { value: Buffer.of(0, 5, 0) }),
  'a queue that is not an array': () => keyRecord(queueKey(Buffer.from('k')), 0, { value: Buffer.from('{}') }),
  'a key in another slot': () => keyRecord('k', 0, { slot: 1 }),
  'a large value': () => keyRecord('k', 0, { value: Buffer.alloc(MAX_VALUE_BYTES + 1) }),
  'a content type with a line break': () => keyRecord('k', 0, { contentType: 'a\r\nSet-Cookie: b' }),
  'a long content type': () => keyRecord('k', 0, { contentType: 'a'.repeat(60_000) }),
  'a version that cannot grow': () => keyRecord('k', 0, { version: Number.MAX_SAFE_INTEGER }),
  'version 0': () => keyRecord('k', 0, { version: 0 }),
  'a fractional expiry time': () => keyRecord('k', 0.5),
  'a removal': () => encodeRemoval(Buffer.from('k'), '', 1),
  'a result that is null': replaying({ toJSON: () => null }),
  'a result of an internal kind': replaying({ kind: 'not_serving', slot: -1 }),
  'a result without a revision': replaying({ kind: 'deleted', revision: Number.NaN }),
  'a result that breaks out of its JSON string': replaying({
    kind: 'incremented',
    value: '"',
    revision: 1,
    version: 1,
  }),
  'a transaction without positions': replaying({ ...committed, positions: 1 }),
  'a transaction with a broken read': replaying({ ...committed, results: [{ kind: 'found', shard: 's1' }] }),
};
