/** Proposes the writes of a batch to one shard as one log entry, and gives each write its own result. */
import type { Clock, ProposalRejection, ProposalWaiter, Replica } from '../../../raft/index.js';
import { joinWrites, type KvResult, setTimestamp } from '../../storage/store/index.js';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.js';

/** A write that has passed the leader's checks. */
export interface AdmittedWrite {
  /** Never modified, because an earlier attempt may have put it in the log. */
  readonly command: Buffer;
  readonly waiter: Omit<ProposalWaiter, 'rejected'> & { rejected(reason: ProposalRejection | 'clock_unsynced'): void };
}

/**
 * Completes each waiter once.
 * @param proposeAlone takes the position of a write that the entry has left out, because its shard had read too much
 */
export function proposeJoined(
  clock: Pick<Clock, 'wallMs'>,
  replica: Replica,
  writes: readonly AdmittedWrite[],
  timestampMs: number,
  proposeAlone: (position: number) => void,
): void {
  const entry = joinWrites(writes.map(({ command }) => command));
  setTimestamp(entry, timestampMs);
  const sinceWallMs = clock.wallMs();
  replica.propose(entry, {
    applied(result: KvResult, index) {
      for (const [i, { waiter }] of writes.entries()) {
        // Anything else is the refusal of an entry that cannot be decoded.
        const own = result.kind === 'batched' ? result.results[i] : result;
        if (own !== undefined) waiter.applied(own, index);
        else if (clock.wallMs() - sinceWallMs <= MAX_REQUEST_AGE_MS) proposeAlone(i);
        else waiter.rejected('not_leader');
      }
    },
    rejected(reason) {
      for (const { waiter } of writes) waiter.rejected(reason);
    },
    unknown() {
      for (const { waiter } of writes) waiter.unknown();
    },
  });
}
