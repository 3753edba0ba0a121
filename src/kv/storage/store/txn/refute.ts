/**
 * A shard *refutes* a transaction if it finds a comparison false and the failure branch only reads keys of that shard.
 * The transaction is then a read at that position of the shard's log, and needs neither locks nor its other shards.
 */
import type { Compare } from '../../../api/data/keys.ts';
import { KeyHandle } from '../commands/key-handle.ts';
import { recordKey } from '../format/key-layout.ts';
import { type LockKey, lockKey } from '../format/txn-keys.ts';
import type { Evaluation, TxnPart } from '../format/txn-types.ts';
import { type Blocked, LOCKED } from '../format/types.ts';
import type { StoreState } from '../state/store-state.ts';
import { evaluate, obstacle } from './execute.ts';

/** Excludes wide transactions, because their records may be too large to load. */
export const isRefutable = ({ compare, failure, limitsStoredBytes }: TxnPart): boolean =>
  compare.length > 0 && !limitsStoredBytes && failure.every(({ kind }) => kind === 'get');

function isRefuted(state: StoreState, part: TxnPart): boolean {
  const read = part.failure.map(({ key }) => lockKey(key));
  if (!isRefutable(part) || obstacle(state, read) !== null) return false;
  const unlocked: Compare[] = [];
  for (const compare of part.compare) {
    const { key, name, slot } = lockKey(compare.key);
    if (!state.slots.control.serves(slot)) continue;
    // The holder of a lock may have committed already, so the stored record proves only one thing: revisions increase,
    // and the key will never again have an earlier one. Revision 0 stands for a missing key, which can recur.
    if (!state.txns.locks.has(name)) unlocked.push(compare);
    else if (
      'revision' in compare &&
      compare.revision > 0 &&
      compare.revision < (new KeyHandle(state, slot, key).revision ?? 0)
    )
      return true;
  }
  return !evaluate(state, { ...part, compare: unlocked, success: [], failure: [] }, state.clockMs).holds;
}

/** Returns the results of a refuted transaction, or else null. `part` must have the whole failure branch. */
export function refute(state: StoreState, part: TxnPart): Evaluation | null {
  if (!isRefuted(state, part)) return null;
  return { ...evaluate(state, { ...part, compare: [], success: [] }, state.clockMs), holds: false, success: null };
}

/** Predicts `refute` from the cached records, which include those of busy keys. Starts to load the others. */
export function seemsRefuted(state: StoreState, part: TxnPart): boolean {
  if (!isRefutable(part)) return false;
  const { loader } = state.rows;
  const served = part.compare.filter(({ key }) => state.slots.control.serves(lockKey(key).slot));
  for (const { key } of served) loader?.prefetch(recordKey(key));
  return isRefuted(state, { ...part, compare: served.filter(({ key }) => loader?.isCached(recordKey(key)) ?? true) });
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
