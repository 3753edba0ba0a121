/**
 * Makes reads wait for the transactions that hold their keys, on any replica. A transaction is acknowledged before its
 * participants have written their parts, so the stored value of a locked key may already be outdated.
 *
 * A read waits only for the locks that exist when it passes its read barrier, so it cannot starve. A transaction that
 * locks the key later also commits after the read began, and the read is ordered before it.
 */
import type { Clock, Replica } from '../../../raft/index.ts';
import { boundBefore } from '../../api/data/key-range.ts';
import { RESERVED_START } from '../../api/data/reserved-keys.ts';
import type { ListRequest, Prepared } from '../../storage/store/index.ts';
import { kvMachineOf } from '../replica/state-access.ts';
import { awaitApplied } from '../rpc/waiting.ts';
import { LOCK_WAIT_MS } from './lock-queue.ts';

/** Resolves to true when `holder` has released its locks, or to false after `LOCK_WAIT_MS` or if the replica halts. */
export function awaitUnlock(clock: Clock, replica: Replica, holder: Prepared): Promise<boolean> {
  // A follower would otherwise learn only with the next append or heartbeat that the release has committed.
  void replica.keepCurrent();
  return awaitApplied(clock, replica, LOCK_WAIT_MS, (listener) => kvMachineOf(replica).txns.onUnlock(holder, listener));
}

/**
 * Waits for the locks in a key range, and resolves to null once they are released. If keys stay locked, resolves to the
 * bound at which a scan must stop to exclude them, and to the transaction that locks the first of them.
 */
export async function awaitRangeUnlock(
  clock: Clock,
  replica: Replica,
  { start, end, reverse = false }: Pick<ListRequest, 'start' | 'end' | 'reverse'>,
): Promise<{ readonly bound: Buffer; readonly holder: Prepared } | null> {
  const { txns } = kvMachineOf(replica);
  const stuck = await Promise.all(
    txns.allPrepared().map(async (holder) => {
      const keys = holder.keys.filter(({ key }) => key.compare(start) >= 0 && key.compare(end ?? RESERVED_START) < 0);
      const first = keys.at(reverse ? -1 : 0);
      return first === undefined || (await awaitUnlock(clock, replica, holder)) ? [] : [{ key: first.key, holder }];
    }),
  );
  const first = stuck
    .flat()
    .sort((a, b) => a.key.compare(b.key))
    .at(reverse ? -1 : 0);
  return first === undefined ? null : { bound: boundBefore(first.key, reverse), holder: first.holder };
}
