/**
 * One Raft replica as a pure, synchronous state machine, modelled on etcd-io/raft with asynchronous storage writes. A
 * driver feeds it inputs (`step`, `tick`, `propose`, `persisted`, `applied`) and carries out the work that `ready`
 * returns. See docs/design/raft.md.
 */

import { CoreState, NO_DATA } from './core-state.ts';
import { campaignForTransfer, ownVotePersisted, startElection } from './leadership/election.ts';
import type { Leadership } from './leadership/leadership.ts';
import { checkSlowDisk } from './leadership/slow-disk.ts';
import { tickTransfer, transferLeader } from './leadership/transfer.ts';
import { ENTRY_OVERHEAD_BYTES } from './log/log-view.ts';
import { appliedTo, isSettled, maybeFinishChange, proposeConfChange } from './membership/membership.ts';
import type { Message } from './messages.ts';
import { hasReadsDue, requestRead, retryForwardedRead, startReads } from './reads/reads.ts';
import type { Ready } from './ready/ready.ts';
import {
  firstRetained,
  hasAppends,
  ownLogPersisted,
  reportSnapshot,
  reportUnreachable,
  sendAppends,
  sendHeartbeats,
  sendRetained,
  takeSnapshotsDue,
} from './replication/replication.ts';
import { step } from './step.ts';
import {
  type ConfChange,
  type ConfChangeResult,
  type ConfState,
  type CoreOptions,
  type CoreStatus,
  type Entry,
  EntryKind,
  type HardState,
  type Index,
  index,
  NO_REPLICA,
  type ProposeResult,
  type ReadState,
  type ReplicaId,
  type Role,
  type SnapshotMeta,
  type Term,
  type TransferResult,
} from './types.ts';

const NO_MESSAGES: readonly Message[] = Object.freeze([]);
const NO_READS: readonly ReadState[] = Object.freeze([]);
const NO_REPLICAS: readonly ReplicaId[] = Object.freeze([]);

export class RaftCore {
  readonly #core: CoreState;
  /** The hard state last returned in a Ready. */
  #saved: HardState;

  /** Throws if the options are invalid or the recovered state is inconsistent. */
  constructor(options: CoreOptions) {
    this.#core = new CoreState(options);
    this.#saved = options.hardState;
  }

  // ---- Status

  get id(): ReplicaId {
    return this.#core.id;
  }
  get role(): Role {
    return this.#core.role === 'follower' && this.#core.isLearner ? 'learner' : this.#core.role;
  }
  get term(): Term {
    return this.#core.term;
  }
  /** The leader of the current term, or `NO_REPLICA` if unknown. */
  get leader(): ReplicaId {
    return this.#core.leader;
  }
  get commit(): Index {
    return this.#core.log.commit as Index;
  }
  get appliedIndex(): Index {
    return this.#core.log.applied as Index;
  }
  get firstIndex(): Index {
    return this.#core.log.first as Index;
  }
  /** On a leader, the entries from here to before `firstIndex` are only on disk. Otherwise equal to `firstIndex`. */
  get firstRetainedIndex(): Index {
    return firstRetained(this.#core) as Index;
  }
  get lastIndex(): Index {
    return this.#core.log.last as Index;
  }
  /** The last durable index. */
  get stableIndex(): Index {
    return this.#core.log.stable as Index;
  }
  /** The configuration as of the applied index. */
  get conf(): ConfState {
    return this.#core.conf;
  }
  /** True if this replica has applied its own removal from the group. */
  get isRemoved(): boolean {
    return !this.#core.isVoter && !this.#core.isLearner;
  }
  /**
   * Index of the change that produced `conf`, or a later index after a snapshot or restart. Replicas may report
   * different indexes for one configuration, but never the same index for two.
   */
  get confIndex(): Index {
    return this.#core.confIndex as Index;
  }

  /**
   * Leader only: no change is pending, and a majority has stored that the latest change is committed. Until then,
   * removed members may still be needed for an election (membership.ts).
   */
  get confSettled(): boolean {
    return isSettled(this.#core);
  }

  /** The highest index that is followed by at least `tailBytes` of entries, or else the index before the log. */
  indexBeforeTail(tailBytes: number): number {
    return this.#core.log.indexBeforeTail(tailBytes);
  }

  /** Size of the entries in memory. */
  get logBytes(): number {
    return this.#core.log.bytes;
  }
  get uncommittedBytes(): number {
    return this.#core.log.uncommittedBytes;
  }

  /** True for a leader that has committed an entry of its term and thus knows the commit index (section 6.4). */
  hasCommittedInTerm(): boolean {
    return this.#core.committedInTerm;
  }

  /** Leader only: upper bound on the group's commit index, provided that there is no newer leader. */
  get commitBound(): Index {
    return this.#core.commitBound as Index;
  }

  /** Ticks since a quorum last confirmed this leader. Infinity on other roles. */
  ticksSinceConfirmed(): number {
    const lead = this.#core.leading;
    return lead === null ? Number.POSITIVE_INFINITY : lead.now - lead.confirmedAt();
  }

  /** Returns null if the index is compacted or past the end of the log. */
  termAt(at: Index): Term | null {
    return this.#core.log.termAt(at);
  }

  /** Returns entries from `from` up to `maxBytes`, at least one if any exist. Empty if `from` is compacted. */
  entriesFrom(from: Index, maxBytes: number): readonly Entry[] {
    const { log } = this.#core;
    return from < log.first || from > log.last ? [] : log.slice(from, maxBytes);
  }

  /** Allocates: not for the hot path. */
  status(): CoreStatus {
    const core = this.#core;
    return {
      id: core.id,
      role: this.role,
      term: core.term,
      vote: core.vote,
      leader: core.leader,
      commit: this.commit,
      applied: this.appliedIndex,
      firstIndex: this.firstIndex,
      lastIndex: this.lastIndex,
      stableIndex: this.stableIndex,
      conf: core.conf,
      confIndex: this.confIndex,
      transferTo: core.leading?.transferTo ?? NO_REPLICA,
      uncommittedBytes: this.uncommittedBytes,
      progress: core.leading?.members.map((member) => member.view()) ?? [],
    };
  }

  // ---- Inputs

  /** Advances time by one tick. `beat` forces a leader to send heartbeats, which lets a host align its groups. */
  tick(beat = false): void {
    const core = this.#core;
    if (core.leading !== null) {
      this.#tickLeader(core.leading, beat);
      return;
    }
    const due = core.tickElection();
    retryForwardedRead(core);
    if (due) startElection(core);
  }

  #tickLeader(lead: Leadership, beat: boolean): void {
    const core = this.#core;
    lead.now++;
    if (!lead.checkQuorum()) {
      core.becomeFollower(core.term, NO_REPLICA);
      return;
    }
    if (checkSlowDisk(core, lead)) return;
    if (tickTransfer(core, lead)) maybeFinishChange(core);
    lead.heartbeatElapsed++;
    if (lead.heartbeatElapsed < core.options.heartbeatTicks && !beat) return;
    lead.heartbeatElapsed = 0;
    lead.beat++;
    lead.markCaughtUp(core.log.commit);
    for (const member of lead.members) {
      // The driver may have dropped the request for a snapshot, for example while other transfers ran, so it is
      // repeated.
      if (member.state === 'snapshot' && member.recentActive) member.snapshotDue = true;
    }
    sendHeartbeats(core);
  }

  /**
   * Handles a message from a peer. Drops malformed messages. Throws an invariant failure on a safety violation, such as
   * two leaders in one term or a conflict with a committed entry.
   */
  step(incoming: Message): void {
    step(this.#core, incoming);
  }

  /** Starts an election now, beginning with PreVote. Does nothing on a leader or a non-voter. */
  campaign(): void {
    startElection(this.#core);
  }

  /** Reports that the leader's process has exited. An election starts within a few ticks. */
  forgetLeader(): void {
    this.#core.forgetLeader();
  }

  /** Commits the whole log without a quorum. Unsafe unless the group can never elect a leader again. */
  commitAll(): void {
    this.#core.log.commitTo(this.#core.log.last);
  }

  /**
   * Sets whether this replica may learn of commits only with the next Append or heartbeat. Its acknowledgements tell the
   * leader. Linearizable reads are not delayed either way. Default: false.
   */
  deferCommits(defers: boolean): void {
    this.#core.defersCommits = defers;
  }

  /**
   * Appends all payloads as consecutive entries, or none. The payloads must not be mutated afterwards.
   * @param isAwaited whether their commit is announced at once even to the members that defer commits
   */
  propose(payloads: readonly Uint8Array[], isAwaited = false): ProposeResult {
    const core = this.#core;
    const lead = core.leading;
    if (lead === null) return { ok: false, reason: 'not_leader' };
    // During a transfer the log must stop growing, or the target might never hold all of it (section 3.10).
    if (lead.transferTo !== NO_REPLICA) return { ok: false, reason: 'transferring' };
    const { log } = core;
    let bytes = 0;
    for (const payload of payloads) bytes += payload.length + ENTRY_OVERHEAD_BYTES;
    // The limit bounds the memory of a leader that cannot commit. With no backlog it does not apply, or an entry larger
    // than the limit could never be proposed.
    if (log.uncommittedBytes > 0 && log.uncommittedBytes + bytes > core.options.maxUncommittedBytes) {
      return { ok: false, reason: 'too_many_uncommitted' };
    }
    const first = index(log.last + 1);
    for (const payload of payloads) core.appendOwn(EntryKind.Command, payload, isAwaited);
    return { ok: true, first, term: core.term };
  }

  /**
   * Appends a no-op while the local disk is full, unless a write is already pending. If the followers commit it, they
   * have space and this leader steps down (slow-disk.ts).
   */
  probeDiskSpace(): void {
    const core = this.#core;
    if (core.leading === null || core.leading.transferTo !== NO_REPLICA || core.log.stable < core.log.last) return;
    core.appendOwn(EntryKind.Noop, NO_DATA);
  }

  /** Proposes a membership change. Rejects it as `outdated` if `seenAt` is given and differs from `confIndex`. */
  proposeConfChange(change: ConfChange, seenAt: Index | null = null): ConfChangeResult {
    return proposeConfChange(this.#core, change, seenAt);
  }

  /**
   * Requests a read index, which appears in `Ready.reads` with the same context. Returns false if there is no known leader
   * or too many reads are queued. Retry later.
   */
  readIndex(context: number): boolean {
    return requestRead(this.#core, context);
  }

  transferLeader(to: ReplicaId): TransferResult {
    return transferLeader(this.#core, to);
  }

  /** Reports that a message to `id` could not be sent. */
  reportUnreachable(id: ReplicaId): void {
    reportUnreachable(this.#core, id);
  }

  /** Reports the outcome of sending the snapshot at index `at` to `id`. */
  reportSnapshot(id: ReplicaId, ok: boolean, at: Index): void {
    reportSnapshot(this.#core, id, ok, at);
  }

  /**
   * Reports that all Readys up to `seq` are durable. Only now do their entries and this replica's own vote count
   * towards a quorum (section 3.8).
   */
  persisted(seq: number): void {
    const core = this.#core;
    const { log, writes } = core;
    for (let write = writes.shiftTo(seq); write !== null; write = writes.shiftTo(seq)) {
      if (write.snapshot !== 0) log.snapshotPersisted(write.snapshot);
      log.stableTo(write.last);
      if (write.ownVote !== 0) ownVotePersisted(core, write.ownVote);
      if (write.deferred !== null) core.outbox.sendAll(write.deferred);
    }
    ownLogPersisted(core);
  }

  /** Reports that entries up to `to` are applied. Membership changes among them take effect now. */
  applied(to: Index): void {
    const core = this.#core;
    appliedTo(core, to);
    if (core.campaignWhenApplied && !core.hasUnappliedCommittedConf) {
      core.campaignWhenApplied = false;
      campaignForTransfer(core);
    }
  }

  /**
   * Discards entries up to `to` (section 5.1). They must be applied, and the applied state must be durable, because it
   * is then the only local record of them. Followers that need them get a snapshot.
   * @param retainAfter The driver can still read the entries after this index, and passes them to `sendRetained`.
   */
  compact(to: Index, retainAfter = to): void {
    const { leading, log } = this.#core;
    leading?.retained.set(log, retainAfter, to);
    log.compact(to);
  }

  /**
   * Sends consecutive entries that the driver has read from disk, until `windowBytes` are in flight. Does nothing unless
   * the follower is in the `replicate` state and they start at its `next`.
   */
  sendRetained(to: ReplicaId, entries: readonly Entry[], windowBytes: number): void {
    sendRetained(this.#core, to, entries, windowBytes);
  }

  // ---- Output

  hasReady(): boolean {
    const core = this.#core;
    const { log, outbox } = core;
    return (
      outbox.hasNow ||
      outbox.hasAfterAppend ||
      log.hasEntriesToWrite ||
      log.hasEntriesToApply ||
      log.hasSnapshotToWrite ||
      core.reads.length > 0 ||
      core.term !== this.#saved.term ||
      core.vote !== this.#saved.vote ||
      hasReadsDue(core) ||
      (core.leading !== null && hasAppends(core))
    );
  }

  /** Returns the work accumulated since the last call. Each item is returned once. */
  ready(): Ready {
    const core = this.#core;
    const { log, outbox } = core;
    startReads(core);
    if (core.leading !== null) sendAppends(core);
    const snapshot = log.takeSnapshot();
    const entries = log.takeEntriesToWrite();
    const hardState = this.#takeHardState(entries.length > 0 || snapshot !== null);
    const afterAppend = outbox.takeAfterAppend();
    let seq = 0;
    let messagesAfterAppend = NO_MESSAGES;
    if (hardState !== null || entries.length > 0 || snapshot !== null) {
      seq = this.#pushWrite(entries, hardState, snapshot);
      messagesAfterAppend = afterAppend;
    } else if (afterAppend.length > 0) {
      // This Ready writes nothing, but its messages may acknowledge entries or repeat a vote that an earlier Ready is
      // still writing. The messages wait for those writes, or a duplicated request would get a response that a crash
      // could make untrue.
      if (core.writes.idle) outbox.sendAll(afterAppend);
      else core.writes.defer(afterAppend);
    }
    const reads = core.reads.length === 0 ? NO_READS : core.reads;
    if (reads.length > 0) core.reads = [];
    return {
      seq,
      hardState,
      entries,
      snapshot,
      messages: outbox.takeNow(),
      messagesAfterAppend,
      committed: log.takeEntriesToApply(),
      reads,
      snapshotsTo: core.leading === null ? NO_REPLICAS : takeSnapshotsDue(core),
    };
  }

  /**
   * Returns the hard state if it must be written.
   *
   * Term and vote are written whenever they change (section 3.8). A replica that forgot its vote in a restart could
   * vote for a second candidate in the same term. A replica that forgot its term would accept entries from a deposed
   * leader.
   *
   * Section 3.8 does not store the commit index, which can be learned again from the leader. We must store it, because
   * our membership changes take effect only after their commit: a replica that stores a change must also store that the
   * previous change is committed (membership.ts). Writing the commit index along with entries is enough for that, so it
   * never gets a sync of its own.
   */
  #takeHardState(withOthers: boolean): HardState | null {
    const { term, vote } = this.#core;
    const saved = this.#saved;
    const commit = this.commit;
    const changed = term !== saved.term || vote !== saved.vote;
    if (!changed && !(withOthers && commit !== saved.commit)) return null;
    this.#saved = { term, vote, commit };
    return this.#saved;
  }

  #pushWrite(entries: readonly Entry[], hardState: HardState | null, snapshot: SnapshotMeta | null): number {
    const core = this.#core;
    const last = entries.length > 0 ? (entries[entries.length - 1] as Entry).index : 0;
    const ownVote = core.role === 'candidate' && hardState !== null ? core.term : 0;
    return core.writes.push(last, ownVote, snapshot?.index ?? 0);
  }
}
