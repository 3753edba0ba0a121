/**
 * Makes reads wait for the transactions that hold their keys, on any replica. A transaction is acknowledged before its
 * participants have written their parts, so the stored value of a locked key may already be outdated.
 *
 * A read waits only for the locks that exist when it passes its read barrier, so it cannot starve. A transaction that
 * locks the key later also commits after the read began, and the read is ordered before it.
 */
import type { Clock } from '../../../raft/index.js';
import { boundBefore } from '../../api/data/key-range.js';
import { RESERVED_START } from '../../api/data/reserved-keys.js';
import type { ListRequest, Prepared, TxnView } from '../../storage/store/index.js';
import { withTimeout } from '../rpc/waiting.js';
import { LOCK_WAIT_MS } from './lock-queue.js';

/** Resolves to true when `holder` has released its locks, or to false after `LOCK_WAIT_MS`. */
export async function awaitUnlock(clock: Clock, txns: TxnView, holder: Prepared): Promise<boolean> {
  let unsubscribe = (): void => {};
  const unlocked = new Promise<boolean>((resolve) => {
    unsubscribe = txns.onUnlock(holder, () => resolve(true));
  });
  return withTimeout(clock, unlocked, LOCK_WAIT_MS, false).finally(unsubscribe);
}

/**
 * Waits for the locks in a key range, and resolves to null once they are released. If keys stay locked, resolves to the
 * bound at which a scan must stop to exclude them, and to the transaction that locks the first of them.
 */
export async function awaitRangeUnlock(
  clock: Clock,
  txns: TxnView,
  { start, end, reverse = false }: Pick<ListRequest, 'start' | 'end' | 'reverse'>,
): Promise<{ readonly bound: Buffer; readonly holder: Prepared } | null> {
  const stuck = await Promise.all(
    txns.allPrepared().map(async (holder) => {
      const keys = holder.keys.filter(({ key }) => key.compare(start) >= 0 && key.compare(end ?? RESERVED_START) < 0);
      const first = keys.at(reverse ? -1 : 0);
      return first === undefined || (await awaitUnlock(clock, txns, holder)) ? [] : [{ key: first.key, holder }];
    }),
  );
  const first = stuck
    .flat()
    .sort((a, b) => a.key.compare(b.key))
    .at(reverse ? -1 : 0);
  return first === undefined ? null : { bound: boundBefore(first.key, reverse), holder: first.holder };
}
