/**
 * Finds the branches of a transaction whose gets exceed the limit on values, and reads no further than it takes to know.
 * Such a branch cannot be applied, so its other keys need not be loaded or locked. Otherwise a refusal would cost every
 * replica as much as reading all the values that the request names.
 */
import { LEVEL_6 } from '../../../../shardctrl/index.ts';
import { ANY_REVISION, type TxnOp } from '../../../api/data/keys.ts';
import { isReserved } from '../../../api/data/reserved-keys.ts';
import {
  MAX_TXN_KEYS,
  MAX_TXN_RESULT_BYTES,
  MAX_TXN_STORED_BYTES,
  txnRecordedBytesMax,
} from '../../../api/limits/cluster-limits.ts';
import { keysOf, type LockKey, lockKeyOf, rowKeyOf } from '../format/txn-keys.ts';
import type { TxnPart } from '../format/txn-types.ts';
import { queryRecord } from '../state/record-table.ts';
import { nextStep, type RowSteps, resultOf } from '../state/row-queries.ts';
import type { StoreState } from '../state/store-state.ts';

const isGet = ({ kind }: TxnOp): boolean => kind === 'get';

export const hasGets = ({ success, failure }: TxnPart): boolean => success.some(isGet) || failure.some(isGet);

/** True if the shard's entries stop reading at the limit. Builds below level 6 read all keys, and remove the expired ones. */
export const stopsAtLimit = ({ level }: StoreState): boolean => level >= LEVEL_6;

/**
 * Returns the size above which the values of a part's branch are certainly too large. The exact limit with an
 * idempotency key depends on the other parts, and `conclude` applies it.
 */
export const valueBytesMax = (state: StoreState, { idempotency }: TxnPart): number =>
  idempotency !== null && stopsAtLimit(state) ? txnRecordedBytesMax(MAX_TXN_KEYS) : MAX_TXN_RESULT_BYTES;

/**
 * Returns the part with each oversized branch cut down to the gets that exceed the limit, or else `part` itself.
 * @param knownRevisions see `readKeys`. A value that the reader may have already does not count.
 */
export function* cutAtLimit(
  state: StoreState,
  part: TxnPart,
  clockMs: number,
  knownRevisions: readonly number[] = [],
): RowSteps<TxnPart> {
  const success = yield* cutBranch(state, part, part.success, clockMs, knownRevisions);
  const failure = yield* cutBranch(state, part, part.failure, clockMs, knownRevisions);
  return success === part.success && failure === part.failure ? part : { ...part, success, failure };
}

function* cutBranch(
  state: StoreState,
  part: TxnPart,
  ops: readonly TxnOp[],
  clockMs: number,
  knownRevisions: readonly number[],
): RowSteps<readonly TxnOp[]> {
  // The rows of slots that are not served differ between replicas, so they must not count.
  const isServedGet = (op: TxnOp): boolean => isGet(op) && state.slots.control.serves(lockKeyOf(op).slot);
  const gets = ops.filter((op, i) => !knownRevisions[i] && isServedGet(op));
  const maxBytes = valueBytesMax(state, part);
  // No value is larger than its slot.
  if (gets.reduce((sum, get) => sum + state.slots.bytes[lockKeyOf(get).slot]!, 0) <= maxBytes) return ops;
  const rows = gets.map((get) => rowKeyOf(lockKeyOf(get)));
  let [valueBytes, expiredBytes, loaded] = [0, 0, 0];
  for (const [i, get] of gets.entries()) {
    if (i === loaded) {
      const step = nextStep(rows, i, state.mayBeLarge);
      loaded += step.length;
      yield step;
    }
    const { omittedBytes = 0, expiresMs = 0 } = queryRecord(state, get.key, ANY_REVISION) ?? {};
    if (expiresMs !== 0 && expiresMs <= clockMs && !isReserved(get.key)) expiredBytes += omittedBytes;
    else valueBytes += omittedBytes;
    if (valueBytes > maxBytes) return ops.slice(0, ops.lastIndexOf(get) + 1).filter(isServedGet);
    // Values that have expired but are still stored fall under the limit on stored bytes.
    if (expiredBytes > MAX_TXN_STORED_BYTES) break;
  }
  return ops;
}

/** Returns what a log entry admits and evaluates of a part. */
export const neededPart = (state: StoreState, part: TxnPart, clockMs = state.clockMs): TxnPart =>
  stopsAtLimit(state) && hasGets(part) ? resultOf(cutAtLimit(state, part, clockMs)) : part;

/** Returns the keys of `needed`, after the anchor of the whole part. */
export function neededKeys(part: TxnPart, needed: TxnPart): readonly LockKey[] {
  const keys = keysOf(part);
  return needed === part ? keys : [keys[0]!, ...keysOf(needed).filter(({ name }) => name !== keys[0]!.name)];
}
