/**
 * The last step of every key write and transaction command on a shard's leader: checks that the command may still be
 * proposed, timestamps it and passes it to Raft. Callers have already waited for any locks.
 */
import type { ProposalRejection, ProposalWaiter, Replica } from '../../../raft/index.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import {
  addsData,
  hasExpiryTime,
  hasTtl,
  type KvCommand,
  type KvResult,
  levelOf,
  setTimestamp,
  toClusterTime,
} from '../../storage/store/index.ts';
import type { DiskSpaceGuard } from '../capacity/disk-space-guard.ts';
import type { Components } from '../components.ts';
import { kvMachineOf } from '../replica/state-access.ts';
import { withCommitSpan } from './commit-span.ts';

type WriteRejection = ProposalRejection | 'clock_unsynced' | 'late';

/** Why a request was not executed. A rejected write was certainly not applied. */
export type Rejection = WriteRejection | 'no_replica' | 'too_stale' | 'locked';

export interface KeyWriteWaiter extends ProposalWaiter {
  /** Set if the write is traced. */
  readonly span?: Span | undefined;
  /** The monotonic time from which the write is rejected as `late` instead of proposed. */
  readonly deadlineMs?: number | undefined;
  /** The command, if the proposer has built it from decoded parts. The leader then need not decode it again. */
  readonly decoded?: KvCommand;
  applied(result: KvResult): void;
  rejected(reason: Rejection): void;
}

interface ProposerOptions extends Components<'clock' | 'proposalClockOf'> {
  readonly diskGuard: Pick<DiskSpaceGuard, 'mayAppend'>;
}

export class Proposer {
  readonly #options: ProposerOptions;

  constructor(options: ProposerOptions) {
    this.#options = options;
  }

  /**
   * Checks the deadline, disk space and the clock, then timestamps and proposes a command. Completes the waiter
   * once, possibly synchronously.
   * @param buffer whether `command` may be modified and kept in the log ('owned') or must be copied first ('shared')
   */
  propose(replica: Replica, command: Buffer, buffer: 'owned' | 'shared', waiter: KeyWriteWaiter): void {
    const rejection = this.check(replica, command, waiter.deadlineMs);
    if (rejection !== null) return waiter.rejected(rejection);
    const traced = waiter.span === undefined ? waiter : withCommitSpan(waiter.span, replica, waiter);
    // An absolute expiry is converted from Unix time to cluster time here, because the leader has just checked that its
    // clock is synced. The clock of the node that received the request may not be. A TTL is extended by `ttlMarginMs`,
    // because later timestamps can jump ahead by that much, which would expire the key early.
    const { unixOffsetMs, ttlMarginMs } = this.#options.proposalClockOf(replica.group);
    const needsConversion = ttlMarginMs > 0 ? hasTtl(command) : hasExpiryTime(command);
    if (needsConversion) this.#append(replica, toClusterTime(command, unixOffsetMs, ttlMarginMs), traced);
    else this.#append(replica, buffer === 'shared' ? Buffer.from(command) : command, traced, waiter.decoded);
  }

  /** Returns why `propose` would reject the command now, or null. */
  check(replica: Replica, command: Buffer, deadlineMs = Number.POSITIVE_INFINITY): WriteRejection | null {
    const { clock, diskGuard, proposalClockOf } = this.#options;
    if (!replica.isLeader) return 'not_leader';
    // After the deadline, the client may have seen a timeout and sent a newer write, which this write would overwrite.
    // Checking before the proposal is enough: a write that is proposed in time precedes the newer write in the log.
    if (clock.monotonicMs() >= deadlineMs) return 'late';
    const machine = kvMachineOf(replica);
    // The command needs a higher feature level than this shard has applied. The router only sends commands that the
    // cluster's level allows, so the shard is about to reach that level. `not_leader` makes the router retry.
    if (levelOf(command, machine.level) > machine.level) return 'not_leader';
    if (addsData(command) && !diskGuard.mayAppend(replica.group)) return 'disk_full';
    return proposalClockOf(replica.group).mustDefer(command, machine.clockMs) ? 'clock_unsynced' : null;
  }

  #append(replica: Replica, entry: Buffer, waiter: ProposalWaiter, decoded?: KvCommand): void {
    setTimestamp(entry, this.#options.proposalClockOf(replica.group).next(kvMachineOf(replica).clockMs));
    replica.propose(entry, waiter, decoded);
  }
}
