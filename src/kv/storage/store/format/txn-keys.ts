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

/** Several steps need the keys of a transaction, which take long to hash and sort. */
const sortedKeys = new WeakMap<TxnRequest, readonly LockKey[]>();

/** Returns the distinct keys of the comparisons and both branches in byte order. The first is the anchor. */
export function keysOf(txn: TxnRequest): readonly LockKey[] {
  const known = sortedKeys.get(txn);
  if (known !== undefined) return known;
  const byName = new Map<string, Buffer>();
  for (const op of [...txn.compare, ...txn.success, ...txn.failure])
    for (const key of keysOfOp(op)) byName.set(lockName(key), asBuffer(key));
  const keys = [...byName.keys()]
    .sort()
    .map((name) => ({ key: byName.get(name)!, name, slot: slotOfKey(byName.get(name)!) }));
  sortedKeys.set(txn, keys);
  return keys;
}

/** Like `keysOf`, for the members of a shared commit. */
export function unionOfKeys(parts: readonly (TxnRequest | null)[]): LockKey[] {
  const byName = new Map<string, LockKey>();
  for (const part of parts) for (const key of part === null ? [] : keysOf(part)) byName.set(key.name, key);
  return [...byName.keys()].sort().map((name) => byName.get(name)!);
}

export const isEmpty = ({ compare, success, failure }: TxnRequest): boolean =>
  compare.length + success.length + failure.length === 0;

/** Returns the names of the keys that the operations may write. */
export function writtenNames(ops: readonly TxnOp[]): string[] {
  const names: string[] = [];
  for (const op of ops) if (op.kind !== 'get') for (const key of keysOfOp(op)) names.push(lockName(key));
  return names;
}

/** The results of these writes do not depend on the value that their key has. */
const IGNORES_VALUE: readonly string[] = ['put', 'delete', 'touch'];

/** Returns the names of the keys whose values, and not only whose revisions, can influence the transaction's result. */
export function readNames({ compare, success, failure }: TxnRequest): string[] {
  return [...compare, ...success, ...failure]
    .filter((op) => ('kind' in op ? !IGNORES_VALUE.includes(op.kind) : 'value' in op))
    .flatMap((op) => keysOfOp(op).map(lockName));
}
