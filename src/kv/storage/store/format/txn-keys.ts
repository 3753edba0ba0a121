/** The keys that a transaction declares, all of which it locks. */

import { asBuffer } from '../../../../raft/byte-reader.ts';
import { slotOfKey } from '../../../../shardctrl/index.ts';
import type { AppendCommand, Compare, TxnOp, TxnRequest } from '../../../api/data/keys.ts';
import { entryKey } from '../../../api/data/log-keys.ts';
import { OP_TRAITS } from '../../../api/data/op-traits.ts';
import { queueKey } from '../../../api/format/lease-codec.ts';
import { memoize } from '../../../api/memoize.ts';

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

/** Returns the keys that an operation may read or write: its own and, for a lock, the queue in the same slot. */
export function keysOfOp(op: TxnOp | Compare): Uint8Array[] {
  const isLock = 'isLock' in op ? op.isLock : 'kind' in op && OP_TRAITS[op.kind].isLock;
  return isLock ? [op.key, queueKey(op.key)] : [op.key];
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

/** The keys of wide transactions, which several steps need and which take long to sort. */
const sortedKeys = new WeakMap<TxnRequest, readonly LockKey[]>();

/**
 * Returns the distinct keys of the comparisons and both branches. The first is the anchor: the smallest counter of a log
 * that the transaction appends to, or else the smallest key. The others are in byte order.
 */
export function keysOf(txn: TxnRequest): readonly LockKey[] {
  const known = txn.limitsStoredBytes ? sortedKeys.get(txn) : undefined;
  if (known !== undefined) return known;
  const named: LockKey[] = [];
  for (const list of [txn.compare, txn.success, txn.failure])
    for (const op of list) for (const key of keysOfOp(op)) named.push(lockKey(key));
  const keys = distinctKeys(named);
  const appends = appendsOf(txn);
  if (appends.length > 0) moveLogToFront(keys, appends);
  if (txn.limitsStoredBytes) sortedKeys.set(txn, keys);
  return keys;
}

function moveLogToFront(keys: LockKey[], appends: readonly AppendCommand[]): void {
  const logs = new Set(appends.map(({ key }) => lockName(key)));
  const first = keys.findIndex(({ name }) => logs.has(name));
  keys.unshift(...keys.splice(first, 1));
}

/** Sorts `keys` in byte order, and returns them without duplicates. */
export const distinctKeys = (keys: LockKey[]): LockKey[] =>
  keys
    .sort((a, b) => (a.name < b.name ? -1 : Number(a.name > b.name)))
    .filter(({ name }, i) => i === 0 || name !== keys[i - 1]!.name);

/** Returns `keysOf` each member of a shared commit. Several steps need them, so they are computed once for each list. */
export const keysOfMembers = memoize((parts: readonly (TxnRequest | null)[]): readonly (readonly LockKey[])[] =>
  parts.map((part) => (part === null ? [] : keysOf(part))),
);

export const isEmpty = ({ compare, ranges, success, failure }: TxnRequest): boolean =>
  compare.length + success.length + failure.length === 0 && ranges === undefined;

/** Returns the names of the keys that the operations may write, except the entries of logs. */
export function writtenNames(ops: readonly TxnOp[]): string[] {
  const names: string[] = [];
  for (const op of ops) if (op.kind !== 'get') for (const key of keysOfOp(op)) names.push(lockName(key));
  return names;
}

/** Returns the names of the keys whose values, and not only whose revisions, can influence the transaction's result. */
export function readNames({ compare, success, failure }: TxnRequest): string[] {
  return [...compare, ...success, ...failure]
    .filter((op) => ('kind' in op ? OP_TRAITS[op.kind].readsValue : 'value' in op))
    .flatMap((op) => keysOfOp(op).map(lockName));
}
