/**
 * The leader's replication state for one member.
 *
 * - `probe`: the last matching entry is unknown. One Append is sent per heartbeat. Entries are not resent until
 *   they are known to be lost, because heartbeats can overtake them.
 * - `replicate`: Appends are pipelined, up to the in-flight limits.
 * - `snapshot`: the entries it needs are compacted and not retained, so no Appends are sent.
 *
 * Invariant: match < next, and the entries strictly between them are in flight.
 */

import { type Index, index, type Progress, type ReplicaId } from '../types.ts';
import { Inflights } from './inflights.ts';

type ProgressState = 'probe' | 'replicate' | 'snapshot';

export class MemberProgress {
  readonly id: ReplicaId;
  readonly inflights: Inflights;
  /**
   * The member's log is durable and equal to the leader's up to this index. Every leader starts at 0 (Figure 3.1),
   * because entries that the member acknowledged in an earlier term may have been replaced since.
   */
  match = 0;
  /** The next index to send. It is a guess, which the follower's consistency check corrects (section 3.5). */
  next: number;
  state: ProgressState = 'probe';
  learner = false;
  /** The member responded within the last election timeout. */
  recentActive = false;
  /** Leader tick of the last response, or of when tracking began. */
  activeAt = 0;
  /** Leader tick at which the last acknowledged heartbeat was sent; initially the start of the candidacy. */
  confirmedAt = 0;
  /** An Append has been sent since the last heartbeat response. */
  paused = false;
  /** In `probe`: entries up to this index are in flight or lost. */
  sentTo = 0;
  /** The highest commit index sent. Always below `next`. */
  sentCommit = 0;
  /** The member has reported that it needs no commit notices. See `RaftCore.deferCommits`. */
  defersCommits = false;
  /** A read on the member may be waiting for entries up to this index. */
  awaitedIndex = 0;
  /** The last ReadIndex round acknowledged. */
  ackedRound = 0;
  /** The heartbeat interval in which `paused` was last cleared. */
  resumedBeat = -1;
  /** No Append has been sent in the current state. */
  isFirstAppend = true;
  /** In `snapshot`: list the member in the next `Ready.snapshotsTo`. */
  snapshotDue = false;

  constructor(id: ReplicaId, next: number, maxInflightMessages: number, maxInflightBytes: number) {
    this.id = id;
    this.next = next;
    this.inflights = new Inflights(maxInflightMessages, maxInflightBytes);
  }

  #enter(state: ProgressState): void {
    this.sentTo = 0;
    this.state = state;
    this.isFirstAppend = true;
    this.paused = false;
    this.snapshotDue = false;
    this.inflights.clear();
  }

  becomeProbe(): void {
    this.#enter('probe');
    this.next = this.match + 1;
    this.sentCommit = Math.min(this.sentCommit, this.match);
  }

  /** Falls back to probing after a failed send. Earlier messages may still arrive, so they are not resent yet. */
  onSendFailed(): void {
    const sentTo = this.next - 1;
    this.becomeProbe();
    this.sentTo = sentTo;
  }

  /** Resumes pipelining once all sent entries are acknowledged, or an `empty` probe shows that they were lost. */
  probeAccepted(empty: boolean): void {
    if (empty || this.match >= this.sentTo) this.becomeReplicate();
  }

  becomeReplicate(): void {
    this.#enter('replicate');
    this.next = this.match + 1;
    this.sentCommit = Math.min(this.sentCommit, this.match);
  }

  becomeSnapshot(): void {
    this.#enter('snapshot');
    this.snapshotDue = true;
  }

  canSendEntries(lastIndex: number): boolean {
    if (this.next > lastIndex) return false;
    return this.state === 'probe' ? this.next > this.sentTo : !this.inflights.full;
  }

  /**
   * True if `commit` is worth a commit notice, which is an Append without entries. A notice and its acknowledgement
   * double the messages of a lone write, so none is sent unless something may be waiting for the entries.
   * @param awaitedByAll see `Leadership.awaitedIndex`
   */
  needsCommitNotice(commit: number, awaitedByAll: number): boolean {
    const awaited = this.defersCommits ? Math.max(this.awaitedIndex, awaitedByAll) : commit;
    return this.state === 'replicate' && this.sentCommit < Math.min(commit, awaited, this.next - 1);
  }

  /**
   * True if there are entries to send, or if a heartbeat response arrived while entries are unacknowledged. In that
   * case an empty Append checks whether they were lost.
   * @param inMemory false if the next entries have to be read from disk first
   */
  wantsAppend(lastIndex: number, inMemory: boolean): boolean {
    if (this.state === 'probe') return !this.paused;
    if (this.state === 'snapshot') return false;
    return this.match < lastIndex && (!this.paused || (inMemory && this.canSendEntries(lastIndex)));
  }

  /**
   * Records an Append of `entries` entries that start at `next`. In `replicate`, `next` advances without waiting for
   * the acknowledgement (section 10.2.2). In `probe` it does not, because the logs may not match there.
   */
  sent(entries: number, sizeBytes: number, commit: number): void {
    if (this.state === 'snapshot')
      throw new Error(`invariant: an Append to replica ${this.id}, which awaits a snapshot`);
    if (this.state === 'replicate' && entries > 0) {
      this.next += entries;
      this.inflights.add(this.next - 1, sizeBytes);
    } else if (entries > 0) {
      this.sentTo = this.next - 1 + entries;
    }
    this.paused = true;
    this.isFirstAppend = false;
    this.sentCommit = Math.min(Math.max(this.sentCommit, commit), this.next - 1);
  }

  /** Returns true if `match` advanced. It never moves back, since responses can be reordered. */
  acknowledge(upTo: number): boolean {
    if (upTo <= this.match) return false;
    this.match = upTo;
    this.next = Math.max(this.next, upTo + 1);
    return true;
  }

  /**
   * Lowers `next` after the Append that followed index `rejected` was rejected; the logs may match at `hint`. Returns
   * false for a stale rejection. `next` never falls to `match` or below. If the follower has lost acknowledged entries,
   * `next` therefore cannot move, and the member stays paused to avoid a busy loop.
   */
  backTrack(rejected: number, hint: number): boolean {
    if (this.state === 'snapshot') return false;
    if (this.state === 'replicate') {
      // Responses can be reordered. The member has acknowledged this index since it sent the rejection.
      if (rejected <= this.match) return false;
      this.becomeProbe();
      return true;
    }
    // Only the latest probe counts. Acting on a duplicate would move `next` back twice.
    if (this.next - 1 !== rejected) return false;
    this.sentTo = 0;
    const next = Math.max(Math.min(rejected, hint + 1), this.match + 1);
    if (next < this.next) this.paused = false;
    this.next = next;
    this.sentCommit = Math.min(this.sentCommit, next - 1);
    return true;
  }

  view(): Progress {
    return {
      id: this.id,
      match: this.match as Index,
      next: index(this.next),
      state: this.state,
      recentActive: this.recentActive,
      inflightMessages: this.inflights.count,
      inflightBytes: this.inflights.bytes,
      learner: this.learner,
    };
  }
}
