/**
 * A shard *refutes* a transaction if it finds a comparison false and the failure branch only reads keys of that shard.
 * The transaction is then a read at that position of the shard's log, and needs neither locks nor its other shards.
 */
import type { Compare } from '../../../api/data/keys.ts';
import { type LockKey, lockKeyOf, rowKeyOf } from '../format/txn-keys.ts';
import type { Evaluation, TxnPart } from '../format/txn-types.ts';
import { type Blocked, LOCKED } from '../format/types.ts';
import type { StoreState } from '../state/store-state.ts';
import { Execution, obstacle, openKey } from './execute.ts';

/** Excludes wide transactions, because their records may be too large to load. */
export const isRefutable = ({ compare, failure, limitsStoredBytes }: TxnPart): boolean =>
  compare.length > 0 && !limitsStoredBytes && failure.every(({ kind }) => kind === 'get');

/** `part` must have the whole failure branch. */
export function isRefuted(state: StoreState, part: TxnPart): boolean {
  const read = part.failure.map(lockKeyOf);
  if (!isRefutable(part) || obstacle(state, read) !== null) return false;
  const unlocked: Compare[] = [];
  for (const compare of part.compare) {
    const key = lockKeyOf(compare);
    if (!state.slots.control.serves(key.slot)) continue;
    // The holder of a lock may have committed already, so the stored record proves only one thing: revisions increase,
    // and the key will never again have an earlier one. Revision 0 stands for a missing key, which can recur.
    if (!state.txns.locks.has(key.name)) unlocked.push(compare);
    else if ('revision' in compare && compare.revision > 0 && compare.revision < (openKey(state, key).revision ?? 0))
      return true;
  }
  return !new Execution(state, { ...part, compare: unlocked }).holds();
}

/** Returns the results of a refuted transaction, or else null. */
export function refute(state: StoreState, part: TxnPart): Evaluation | null {
  if (!isRefuted(state, part)) return null;
  return {
    holds: false,
    success: null,
    failure: new Execution(state, part).run(part.failure),
    revision: state.revision,
  };
}

/** Predicts `refute` from the cached records, which include those of busy keys. Starts to load the others. */
export function seemsRefuted(state: StoreState, part: TxnPart): boolean {
  if (!isRefutable(part)) return false;
  const { loader } = state.rows;
  const served = part.compare.filter((test) => state.slots.control.serves(lockKeyOf(test).slot));
  const rowOf = (test: Compare): Buffer => rowKeyOf(lockKeyOf(test));
  for (const test of served) loader?.prefetch(rowOf(test));
  return isRefuted(state, { ...part, compare: served.filter((test) => loader?.isCached(rowOf(test)) ?? true) });
}

/**
 * Returns null if the result of a refuted transaction may be recorded and reported. A solo commit that holds the anchor
 * may be an earlier attempt of the same request. It has passed its check of the idempotency record, and may still succeed.
 */
export function recordingObstacle(state: StoreState, { idempotency }: TxnPart, anchor: LockKey): Blocked | null {
  const blocked = idempotency === null ? null : obstacle(state, [anchor]);
  const holder = state.txns.locks.get(anchor.name);
  return blocked === LOCKED && (holder === undefined || holder.id.serial !== undefined) ? null : blocked;
}
