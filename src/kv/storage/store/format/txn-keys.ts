/** The keys that a transaction declares, all of which it locks. */

import { asBuffer } from '../../../../raft/byte-reader.ts';
import { slotOfKey } from '../../../../shardctrl/index.ts';
import type { AppendCommand, Compare, TxnOp, TxnRequest } from '../../../api/data/keys.ts';
import { entryKey } from '../../../api/data/log-keys.ts';
import { OP_TRAITS } from '../../../api/data/op-traits.ts';
import { queueKey } from '../../../api/format/lease-codec.ts';
import { memoize } from '../../../api/memoize.ts';
import { recordKey } from './key-layout.ts';

const LAST_POSITION = '9'.repeat(20);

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

/** Returns the key that an operation names. All steps of a transaction get the same object, so it is derived once. */
export const lockKeyOf: (op: TxnOp | Compare) => LockKey = memoize(({ key }) => lockKey(key));

/** Returns the key of the row that stores the record. */
export const rowKeyOf: (key: LockKey) => Buffer = memoize(({ key }) => recordKey(key));

const isLock = (op: TxnOp | Compare): boolean =>
  'isLock' in op ? op.isLock : 'kind' in op && OP_TRAITS[op.kind].isLock;

/** Returns the keys that an operation may read or write: its own and, for a lock, the queue in the same slot. */
export const keysOfOp = (op: TxnOp | Compare): Uint8Array[] => (isLock(op) ? [op.key, queueKey(op.key)] : [op.key]);

/** Adds `keysOfOp` to `keys`. */
function addKeys(keys: LockKey[], op: TxnOp | Compare): void {
  keys.push(lockKeyOf(op));
  if (isLock(op)) keys.push(lockKey(queueKey(op.key)));
}

const isAppend = (op: TxnOp): op is AppendCommand => op.kind === 'append';
const NO_APPENDS: readonly AppendCommand[] = [];

/** Every transaction passes here several times on each replica, so one without appends allocates nothing. */
export const appendsOf = ({ success, failure }: TxnRequest): readonly AppendCommand[] =>
  success.some(isAppend) || failure.some(isAppend) ? success.concat(failure).filter(isAppend) : NO_APPENDS;

/**
 * Returns a key after all entries of each log that the operations append to. The key of an entry is known only when its
 * append is applied, so this key stands for it while the append waits on the leader.
 */
export const logTailsOf = (ops: readonly TxnOp[]): LockKey[] =>
  ops.flatMap(({ kind, key }) => (kind === 'append' ? lockKey(entryKey(key, LAST_POSITION)) : []));

/** Returns the keys for which the part waits on the leader: its own and the tails of its logs. */
export function awaitedKeysOf(part: TxnRequest, keys = keysOf(part)): readonly LockKey[] {
  const appends = appendsOf(part);
  return appends.length === 0 ? keys : distinctKeys([...keys, ...logTailsOf(appends)]);
}

/**
 * Returns the distinct keys of the comparisons and both branches. The first is the anchor: the smallest counter of a log
 * that the transaction appends to, or else the smallest key. The others are in byte order.
 */
export const keysOf: (txn: TxnRequest) => readonly LockKey[] = memoize((txn) => {
  const named: LockKey[] = [];
  for (const test of txn.compare) addKeys(named, test);
  for (const op of txn.success) addKeys(named, op);
  for (const op of txn.failure) addKeys(named, op);
  const keys = distinctKeys(named);
  const appends = appendsOf(txn);
  if (appends.length > 0) moveLogToFront(keys, appends);
  return keys;
});

function moveLogToFront(keys: LockKey[], appends: readonly AppendCommand[]): void {
  const logs = new Set(appends.map(({ key }) => lockName(key)));
  const first = keys.findIndex(({ name }) => logs.has(name));
  keys.unshift(...keys.splice(first, 1));
}

/** Sorts `keys` in byte order, and returns them without duplicates. */
export function distinctKeys(keys: LockKey[]): LockKey[] {
  // Most transactions have one or two keys on a shard, and `sort` takes long to set up.
  if (keys.length < 2) return keys;
  if (keys.length === 2 && keys[0]!.name !== keys[1]!.name)
    return keys[0]!.name < keys[1]!.name ? keys : keys.reverse();
  return keys
    .sort((a, b) => (a.name < b.name ? -1 : Number(a.name > b.name)))
    .filter(({ name }, i) => i === 0 || name !== keys[i - 1]!.name);
}

const NO_KEYS: readonly LockKey[] = [];

/** Like `keysOf`, for a member of a shared commit, which may be absent. */
export const keysOfMember = (part: TxnRequest | null): readonly LockKey[] => (part === null ? NO_KEYS : keysOf(part));

/** Returns the distinct keys of all members, in byte order. */
export function keysOfMembers(parts: readonly (TxnRequest | null)[]): LockKey[] {
  const keys: LockKey[] = [];
  for (const part of parts) for (const key of keysOfMember(part)) keys.push(key);
  return distinctKeys(keys);
}

export const isEmpty = ({ compare, ranges, success, failure }: TxnRequest): boolean =>
  compare.length + success.length + failure.length === 0 && ranges === undefined;

/** Returns the names of the keys that the operations may write, except the entries of logs. */
export function writtenNames(ops: readonly TxnOp[]): string[] {
  const keys: LockKey[] = [];
  for (const op of ops) if (op.kind !== 'get') addKeys(keys, op);
  return keys.map(({ name }) => name);
}

/** Returns the keys whose values, and not only whose revisions, can influence the transaction's result. */
export function readKeysOf({ compare, success, failure }: TxnRequest): LockKey[] {
  const keys: LockKey[] = [];
  for (const test of compare) if ('value' in test) addKeys(keys, test);
  for (const op of success) if (OP_TRAITS[op.kind].readsValue) addKeys(keys, op);
  for (const op of failure) if (OP_TRAITS[op.kind].readsValue) addKeys(keys, op);
  return keys;
}
