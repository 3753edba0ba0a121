/**
 * Proposes the writes of a batch to one shard as one log entry, and gives each write its own result.
 *
 * A small request can name a thousand of the largest values, which take seconds to read and rewrite. Such a batch is
 * proposed in steps, each after the last has been applied, so that other requests wait for one step at most.
 */
import type { Clock, ProposalRejection, ProposalWaiter, Replica } from '../../../raft/index.ts';
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.ts';
import { joinWrites, type KvResult, MAX_BATCH_STORED_BYTES } from '../../storage/store/index.ts';
import { trackAge } from '../rpc/deadline.ts';

export type WriteRejection = ProposalRejection | 'clock_unsynced' | 'late';

/** A write that has passed the leader's checks. */
export interface AdmittedWrite {
  /** Never modified, because an earlier attempt may have put it in the log. */
  readonly command: Buffer;
  /** The estimated size of the stored record that the write replaces. */
  readonly storedBytes: number;
  /** See `KeyWriteWaiter`. */
  readonly deadlineMs?: number | undefined;
  readonly waiter: Omit<ProposalWaiter, 'rejected'> & { rejected(reason: WriteRejection): void };
}

export interface StepProposer {
  readonly clock: Pick<Clock, 'wallMs'>;
  /** Repeats the checks of a write that has waited. Returns null if it may still be proposed. */
  recheck(replica: Replica, command: Buffer, deadlineMs: number | undefined): WriteRejection | null;
  /** Timestamps and proposes an entry. */
  append(replica: Replica, entry: Buffer, waiter: ProposalWaiter): void;
}

/** Returns how many of the writes, at least one, are expected to fit into an entry. */
function countFitting(writes: readonly AdmittedWrite[], maxCount: number): number {
  let bytes = 0;
  const count = writes.findIndex(({ storedBytes }, i) => {
    bytes += storedBytes;
    return i === maxCount || (i > 0 && bytes > MAX_BATCH_STORED_BYTES);
  });
  return count < 0 ? writes.length : count;
}

/** Proposes the writes in order, in one entry if they fit. Completes each write's waiter exactly once. */
export function proposeJoined(proposer: StepProposer, replica: Replica, admitted: readonly AdmittedWrite[]): void {
  const isFresh = trackAge(proposer.clock);

  function step(writes: readonly AdmittedWrite[], maxCount: number): void {
    const count = countFitting(writes, maxCount);
    const commands = writes.slice(0, count).map(({ command }) => command);
    proposer.append(replica, count === 1 ? Buffer.from(commands[0]!) : joinWrites(commands), {
      applied(result: KvResult, index) {
        // A result other than `batched` belongs to a single write, or rejects a whole entry as undecodable.
        const results = result.kind === 'batched' ? result.results : commands.map(() => result);
        for (const [i, own] of results.entries()) writes[i]!.waiter.applied(own, index);
        // The state machine ends a batch early if its records are larger than estimated. The number of results then
        // shows how many writes fit into the next entry.
        const nextMaxCount = results.length < count ? Math.max(1, results.length) : 2 * maxCount;
        if (results.length < writes.length) proceed(writes.slice(results.length), nextMaxCount);
      },
      rejected(reason) {
        for (const { waiter } of writes) waiter.rejected(reason);
      },
      unknown() {
        for (const [i, { waiter }] of writes.entries()) {
          if (i < count) waiter.unknown();
          else waiter.rejected('not_leader');
        }
      },
    });
  }

  function proceed(rest: readonly AdmittedWrite[], maxCount: number): void {
    const writes = rest.filter(({ command, deadlineMs, waiter }) => {
      const rejection = isFresh() ? proposer.recheck(replica, command, deadlineMs) : 'not_leader';
      if (rejection !== null) waiter.rejected(rejection);
      return rejection === null;
    });
    if (writes.length > 0) step(writes, Math.min(maxCount, MAX_BATCH_OPS));
  }

  step(admitted, MAX_BATCH_OPS);
}
