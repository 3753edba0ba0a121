/** Leader-only state: member progress, ReadIndex rounds and leadership transfer. All times are in ticks. */

import { RetainedRange } from '../log/retained-range.ts';
import { committedIndex, quorumHolds } from '../membership/quorum.ts';
import { ReadRounds } from '../reads/read-rounds.ts';
import { MemberProgress } from '../replication/progress.ts';
import { type ConfState, type CoreOptions, type Member, NO_REPLICA, type ReplicaId } from '../types.ts';

export class Leadership {
  readonly reads = new ReadRounds();
  readonly retained = new RetainedRange();
  /** Index of the no-op that starts this term. */
  readonly firstOwn: number;
  /** Sorted by id. Includes the leader while it is a member. */
  members: readonly MemberProgress[] = [];
  voters: readonly MemberProgress[] = [];
  outgoing: readonly MemberProgress[] = [];
  /** The configuration is settled once this index commits (membership.ts). 0 until that entry is appended. */
  settlesAt: number;
  /** The last entry that all members should apply without delay, such as a membership change. */
  awaitedIndex = 0;
  heartbeatElapsed = 0;
  /** Ticks since the election. */
  now = 0;
  /** Counts heartbeat intervals. */
  beat = 0;
  transferTo: ReplicaId = NO_REPLICA;
  transferElapsed = 0;
  timeoutNowSent = false;
  /** The commit index at `diskMarkedAt`. The leader steps down if its disk is too slow to reach it (slow-disk.ts). */
  diskMark = 0;
  diskMarkedAt = 0;
  /** The last index at `latencyMarkedAt`. `quorumTicks` is how long the previous mark took to commit. */
  latencyMark = 0;
  latencyMarkedAt = 0;
  quorumTicks = 0;
  /** The commit index of at least half an election timeout ago. A learner must reach it to be promoted. */
  caughtUpMark: number;
  nextCaughtUpMark: number;
  caughtUpMarkedAt = 0;
  /** When the candidacy began; zero or negative. */
  readonly #candidateAt: number;
  readonly #self: ReplicaId;
  readonly #options: CoreOptions;
  readonly #byId = new Map<ReplicaId, MemberProgress>();

  constructor(options: CoreOptions, conf: ConfState, firstOwn: number, candidateTicks: number) {
    this.#self = options.id;
    this.#options = options;
    this.#candidateAt = -candidateTicks;
    this.firstOwn = firstOwn;
    this.settlesAt = firstOwn;
    this.caughtUpMark = this.nextCaughtUpMark = firstOwn;
    this.setConf(conf, firstOwn);
    // `setConf` has marked every member as active, which gives it one election timeout before CheckQuorum fails. No
    // member has really responded yet, though, so it must not be sent a snapshot or chosen as a successor.
    for (const member of this.members) member.recentActive = member.id === this.#self;
  }

  member(id: ReplicaId): MemberProgress | undefined {
    return this.#byId.get(id);
  }

  get self(): MemberProgress | undefined {
    return this.#byId.get(this.#self);
  }

  /** Updates the members, keeping existing progress. New members are probed from `next`. */
  setConf(conf: ConfState, next: number): void {
    const learners = new Set(conf.learners.map((member) => member.id));
    const ids = new Set<ReplicaId>();
    for (const list of [conf.voters, conf.outgoing, conf.learners]) for (const member of list) ids.add(member.id);
    for (const id of this.#byId.keys()) if (!ids.has(id)) this.#byId.delete(id);
    for (const id of ids) {
      let progress = this.#byId.get(id);
      if (progress === undefined) {
        progress = new MemberProgress(id, next, this.#options.maxInflightMessages, this.#options.maxInflightBytes);
        // A new member has had no chance to respond, so it must not fail the next quorum check.
        this.markActive(progress);
        progress.confirmedAt = this.#candidateAt;
        this.#byId.set(id, progress);
      }
      progress.learner = learners.has(id);
    }
    const resolve = (list: readonly Member[]): MemberProgress[] =>
      list.map((member) => this.#byId.get(member.id) as MemberProgress);
    this.members = [...this.#byId.values()].sort((a, b) => a.id - b.id);
    this.voters = resolve(conf.voters);
    this.outgoing = resolve(conf.outgoing);
  }

  /** The highest index that is durable on a quorum. Learners do not count (section 4.2.1). */
  quorumIndex(): number {
    return committedIndex(this.voters, this.outgoing);
  }

  markActive(member: MemberProgress): void {
    member.recentActive = true;
    member.activeAt = this.now;
  }

  /** Records a response to a heartbeat sent at tick `sentAt`, which confirms our leadership as of that tick. */
  onHeartbeatAck(member: MemberProgress, sentAt: number): void {
    this.markActive(member);
    member.confirmedAt = Math.max(member.confirmedAt, Math.min(sentAt, this.now));
  }

  /** The latest tick as of which a quorum confirmed our leadership. Votes count from the start of the candidacy. */
  confirmedAt(): number {
    const acks = (half: readonly MemberProgress[]): { readonly match: number }[] =>
      half.map((voter) => ({ match: voter.id === this.#self ? this.now : voter.confirmedAt }));
    return committedIndex(acks(this.voters), acks(this.outgoing));
  }

  /**
   * CheckQuorum (section 6.2): true if a quorum has responded within the last election timeout. Otherwise the leader
   * steps down. A leader without a quorum cannot commit, so its clients would wait forever, and its heartbeats would
   * keep the followers that it still reaches from voting for a successor (section 4.2.3).
   *
   * Reads do not rely on this check: a deposed leader can pass it until the timeout ends (reads.ts).
   */
  checkQuorum(): boolean {
    const { now } = this;
    const { electionTicks } = this.#options;
    for (const member of this.members) {
      if (now - member.activeAt >= electionTicks && member.id !== this.#self) member.recentActive = false;
    }
    return quorumHolds(
      this.voters,
      this.outgoing,
      (voter) => voter.id === this.#self || now - voter.activeAt < electionTicks,
    );
  }

  /**
   * Advances `caughtUpMark`. As in section 4.2.1, a learner counts as caught up if it lags by less than about an
   * election timeout. Requiring the whole log would never promote a learner while writes continue.
   */
  markCaughtUp(commit: number): void {
    if (2 * (this.now - this.caughtUpMarkedAt) < this.#options.electionTicks) return;
    this.caughtUpMarkedAt = this.now;
    this.caughtUpMark = this.nextCaughtUpMark;
    this.nextCaughtUpMark = Math.max(this.nextCaughtUpMark, commit);
  }

  /** True if a quorum has responded to a heartbeat of this ReadIndex round. The leader counts itself. */
  roundConfirmed(round: number): boolean {
    return quorumHolds(this.voters, this.outgoing, (voter) => voter.ackedRound === round || voter.id === this.#self);
  }

  /** True if the leader and this replica are a quorum. */
  isQuorumWith(id: ReplicaId): boolean {
    return quorumHolds(this.voters, this.outgoing, (voter) => voter.id === id || voter.id === this.#self);
  }

  /** True if the leader is the only voter. */
  get isOnlyVoter(): boolean {
    return (
      this.voters.length === 1 && this.outgoing.length === 0 && (this.voters[0] as MemberProgress).id === this.#self
    );
  }
}
