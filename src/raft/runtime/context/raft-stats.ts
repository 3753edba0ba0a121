/** Counters and latencies of all replicas of a host since it opened. */
import { DurationHistogram } from '../../duration-histogram.ts';

export class RaftStats {
  /** Per batch of proposals, from the append to the leader's log until the commit. */
  readonly commits = new DurationHistogram();
  /** Per batch of committed entries. */
  readonly applies = new DurationHistogram();
  /** Totals of how late the host's ticks ran, and of how long committed entries waited for the engines. */
  readonly delays = { ticks: 0, tickLateMs: 0, applySteps: 0, applyWaitMs: 0 };
  /** By `ProposalRejection`, or `unknown` if the proposal may still be applied. */
  readonly failedProposals = { not_leader: 0, transferring: 0, overloaded: 0, disk_full: 0, superseded: 0, unknown: 0 };
  readonly snapshots = { sent: 0, failed: 0, installed: 0 };
  /** Followers for which a leader stopped retaining entries, although they responded and had not caught up. */
  failedCatchUps = 0;
}
