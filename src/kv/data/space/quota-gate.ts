/**
 * Attaches what is left of a quota to the writes that might exceed it. The shard refuses them, because only it knows the
 * size of the value that a write replaces, and whether the write is the retry of one that was applied.
 */

import { asBuffer } from '../../../raft/byte-reader.ts';
import { chargedKeyOf } from '../../api/data/growth-limits.ts';
import { consumerCursorOf, consumerOf } from '../../api/data/log-keys.ts';
import { valueBytesOf } from '../../api/data/op-traits.ts';
import { isReserved } from '../../api/data/reserved-keys.ts';
import type { KvRequest, TxnOp, TxnRequest } from '../../api/index.ts';
import { mayGrow } from '../../storage/store/index.ts';
import type { QuotaState, QuotaUsage } from './quota-usage.ts';

type Index = NonNullable<QuotaUsage['index']>;

/** More than the digits of a counter, the position in the key of a log's entry, or the fields of a lock's value. */
const FIELD_BYTES = 512;
/** The most that JSON takes for one character. */
const ESCAPE_BYTES = 6;

/** An upper bound of what a write adds. An append can create two keys. */
const maxGrowthOf = (op: TxnOp): number =>
  2 * op.key.length + valueBytesOf(op) + FIELD_BYTES + (op.kind === 'acquire' ? ESCAPE_BYTES * op.holder.length : 0);

const roomOf = ({ limitBytes, ledger }: QuotaState): number => Math.max(0, limitBytes - ledger.usedBytes);

const quotasOf = (index: Index, op: TxnOp): readonly QuotaState[] =>
  (mayGrow(op) || op.kind === 'delete') && !isReserved(op.key) ? index.matching(chargedKeyOf(op)) : [];

/**
 * A consumer's cursor gains a digit now and then. If that were refused, its log could not be trimmed to make room. The
 * allowance is too small to create the key.
 */
const minRoomOf = (op: TxnOp): number =>
  op.kind === 'put' && consumerOf(asBuffer(op.key)) && consumerCursorOf(asBuffer(op.value)) ? op.key.length - 1 : 0;

function withLimits<Op extends TxnOp>(op: Op, quotas: readonly QuotaState[]): Op {
  if (quotas.length === 0) return op;
  const minRoom = minRoomOf(op);
  const limits = quotas.map((quota) => ({
    prefixBytes: quota.prefixBytes,
    roomBytes: Math.max(minRoom, roomOf(quota)),
  }));
  return { ...op, limits };
}

export function limitWrite({ index }: Pick<QuotaUsage, 'index'>, request: KvRequest): KvRequest {
  if (index === null || !mayGrow(request)) return request;
  const quotas = quotasOf(index, request);
  if (quotas.length === 0) return request;
  return withLimits(
    request,
    quotas.filter((quota) => maxGrowthOf(request) > roomOf(quota)),
  );
}

/** Deletions get the limits too, so that they make room for the other writes of their branch. */
function limitBranch(index: Index, ops: readonly TxnOp[]): readonly TxnOp[] {
  const growth = new Map<QuotaState, number>();
  for (const op of ops)
    if (mayGrow(op))
      for (const quota of quotasOf(index, op)) growth.set(quota, (growth.get(quota) ?? 0) + maxGrowthOf(op));
  const isTight = (quota: QuotaState): boolean => (growth.get(quota) ?? 0) > roomOf(quota);
  return growth.keys().some(isTight) ? ops.map((op) => withLimits(op, quotasOf(index, op).filter(isTight))) : ops;
}

export function limitTransaction({ index }: Pick<QuotaUsage, 'index'>, txn: TxnRequest): TxnRequest {
  if (index === null) return txn;
  const [success, failure] = [limitBranch(index, txn.success), limitBranch(index, txn.failure)];
  return success === txn.success && failure === txn.failure ? txn : { ...txn, success, failure };
}
