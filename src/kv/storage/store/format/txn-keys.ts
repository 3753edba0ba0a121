/** The keys that a transaction declares, all of which it locks. */

import { asBuffer } from '../../../../raft/byte-reader.js';
import { slotOfKey } from '../../../../shardctrl/index.js';
import type { Compare, TxnOp, TxnRequest } from '../../../api/data/keys.js';
import { queueKey } from '../../../api/format/lease-codec.js';

export interface LockKey {
  readonly key: Buffer;
  /** The key as a string, for use in maps. */
  readonly name: string;
  readonly slot: number;
}

export const lockName = (key: Uint8Array): string => asBuffer(key).toString('latin1');

export const lockKey = (key: Uint8Array): LockKey => ({
  key: asBuffer(key),
  name: lockName(key),
  slot: slotOfKey(key),
});

/** Returns the keys that an operation may read or write: its own and, for a lock, the queue in the same slot. */
export function keysOfOp(op: TxnOp | Compare): Uint8Array[] {
  const isLock = 'kind' in op && (op.kind === 'acquire' || op.kind === 'withdraw' || ('isLock' in op && op.isLock));
  return isLock ? [op.key, queueKey(op.key)] : [op.key];
}

/** Returns the distinct keys of the comparisons and both branches in byte order. The first is the anchor. */
export function keysOf({ compare, success, failure }: TxnRequest): LockKey[] {
  const keys = [...compare, ...success, ...failure].flatMap(keysOfOp).sort(Buffer.compare);
  return keys.filter((key, i) => i === 0 || Buffer.compare(key, keys[i - 1]!) !== 0).map(lockKey);
}

export const isEmpty = ({ compare, success, failure }: TxnRequest): boolean =>
  compare.length + success.length + failure.length === 0;
