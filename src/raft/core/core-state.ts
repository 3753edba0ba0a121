/** The mutable state shared by the modules of the core (Figure 3.1), and the transitions between roles. */

import { DivergedError } from './errors.ts';
import { Leadership } from './leadership/leadership.ts';
import { LogView } from './log/log-view.ts';
import { ForwardedReads } from './reads/forwarded-reads.ts';
import { Outbox } from './ready/outbox.ts';
import { WriteQueue } from './ready/write-queue.ts';
import {
  type ConfState,
  type CoreOptions,
  EntryKind,
  index,
  type EntryKind as Kind,
  type Member,
  NO_MEMBERS,
  NO_REPLICA,
  type ReadState,
  type ReplicaId,
  type Role,
  type Term,
  term,
} from './types.ts';

/** Number of election attempts with a short timeout after the leader's process has exited. */
const FAST_ELECTIONS = 3;
const MIN_FAST_ELECTION_TICKS = 2;

export const NO_DATA = new Uint8Array(0);

export class CoreState {
  readonly id: ReplicaId;
  readonly options: CoreOptions;
  readonly log: LogView;
  readonly outbox = new Outbox();
  readonly writes = new WriteQueue();
  readonly forwarded: ForwardedReads;
  term: Term;
  vote: ReplicaId;
  leader: ReplicaId = NO_REPLICA;
  role: Exclude<Role, 'learner'> = 'follower';
  /** Non-null exactly while this replica is the leader. */
  leading: Leadership | null = null;
  /** Votes or pre-votes received in the current candidacy. */
  readonly votes = new Map<ReplicaId, boolean>();
  /** See `tickElection`. */
  electionElapsed = 0;
  electionTimeout = 0;
  /** Ticks since the candidacy began, which bounds the age of its votes. */
  candidateTicks = 0;
  /** Remaining election attempts with a short timeout. */
  fastElections = 0;
  /**
   * Set if TimeoutNow arrived while a committed membership change was not applied yet. The campaign starts when the
   * change has been applied, because votes must be counted under the current configuration.
   */
  campaignWhenApplied = false;
  /** See `RaftCore.deferCommits`. */
  defersCommits = false;
  /** Read results for the next Ready. */
  reads: ReadState[] = [];
  /** See `RaftCore.confIndex`. */
  confIndex: number;
  #conf: ConfState = NO_MEMBERS;
  #isVoter = false;
  #isLearner = false;

  constructor(options: CoreOptions) {
    checkOptions(options);
    this.id = options.id;
    // The options live as long as the replica. If they kept the recovered entries, compaction could never free them.
    this.options = { ...options, entries: [] };
    this.term = options.hardState.term;
    this.vote = options.hardState.vote;
    this.conf = options.conf;
    this.confIndex = options.applied;
    this.log = new LogView(options.compacted, options.entries, options.applied, options.hardState.commit);
    if (this.log.lastTerm > this.term) {
      throw new Error(`invariant: the log ends in term ${this.log.lastTerm}, but only term ${this.term} was recorded`);
    }
    this.forwarded = new ForwardedReads(options.random);
    this.randomizeElectionTimeout();
  }

  /** Replicas with equal timeouts would campaign together and split the vote again and again (section 3.4). */
  randomizeElectionTimeout(): void {
    const { electionTicks, random } = this.options;
    this.electionTimeout = electionTicks + Math.floor(random() * electionTicks);
  }

  restartElectionTimer(): void {
    this.electionElapsed = 0;
  }

  /**
   * Advances the election timer and returns true if it has expired. While no leader is known, the timer pauses during
   * disk writes, which is our addition. Section 3.9 assumes that a write takes much less than the timeout; on a slower
   * disk, every election would time out before its votes are durable.
   */
  tickElection(): boolean {
    if (this.role === 'candidate') this.candidateTicks++;
    if (this.leader !== NO_REPLICA || this.writes.idle) this.electionElapsed++;
    return this.electionElapsed >= this.electionTimeout;
  }

  /** The active configuration. */
  get conf(): ConfState {
    return this.#conf;
  }
  set conf(conf: ConfState) {
    const isSelf = (member: Member): boolean => member.id === this.id;
    this.#conf = conf;
    this.#isVoter = conf.voters.some(isSelf) || conf.outgoing.some(isSelf);
    this.#isLearner = conf.learners.some(isSelf);
  }

  get isVoter(): boolean {
    return this.#isVoter;
  }

  get isLearner(): boolean {
    return this.#isLearner;
  }

  /** `leading`, for code that runs only on a leader. */
  get leadership(): Leadership {
    if (this.leading === null) throw new Error(`invariant: a ${this.role} acts as the leader of term ${this.term}`);
    return this.leading;
  }

  /** True if `conf` is known to be outdated: a membership change is committed, but takes effect only when applied. */
  get hasUnappliedCommittedConf(): boolean {
    const first = this.log.firstUnappliedConf;
    return first !== 0 && first <= this.log.commit;
  }

  /** See `RaftCore.hasCommittedInTerm`. */
  get committedInTerm(): boolean {
    return this.role === 'leader' && this.log.termOrZero(this.log.commit) === this.term;
  }

  /**
   * An upper bound on the commit index. A new leader does not know yet which entries of earlier terms are committed,
   * but all of them precede the no-op that starts its term.
   */
  get commitBound(): number {
    return Math.max(this.log.commit, this.leading?.firstOwn ?? 0);
  }

  // ---- Role transitions

  /**
   * Resets everything that belongs to one role. The vote is cleared only when the term changes (section 3.4). A
   * candidate that steps down within its term has voted for itself, and could otherwise vote a second time.
   */
  #enter(newTerm: Term, leader: ReplicaId): void {
    if (newTerm !== this.term) {
      this.term = newTerm;
      this.vote = NO_REPLICA;
    }
    this.failReads();
    this.leading = null;
    this.leader = leader;
    this.restartElectionTimer();
    this.campaignWhenApplied = false;
    this.votes.clear();
    this.randomizeElectionTimeout();
  }

  becomeFollower(newTerm: Term, leader: ReplicaId): void {
    if (newTerm < this.term) throw new Error(`invariant: term ${newTerm} after ${this.term}`);
    this.#enter(newTerm, leader);
    this.role = 'follower';
    if (leader !== NO_REPLICA) this.fastElections = 0;
  }

  /** Starts a PreVote round (section 9.6). Term and vote do not change, so a lost round has no effect on the group. */
  becomePreCandidate(): void {
    if (this.role === 'leader') throw new Error('invariant: the leader starts a pre-vote');
    this.#enter(this.term, NO_REPLICA);
    this.role = 'pre_candidate';
    this.#maybeShortenTimeout();
  }

  becomeCandidate(): void {
    if (this.role === 'leader' || !this.#isVoter) throw new Error('invariant: a leader or non-voter campaigns');
    this.#enter(term(this.term + 1), NO_REPLICA);
    this.role = 'candidate';
    this.candidateTicks = 0;
    this.vote = this.id;
    this.#maybeShortenTimeout();
  }

  /** Restarts the election timer for another attempt in the same term. */
  remainCandidate(): void {
    this.restartElectionTimer();
    this.randomizeElectionTimeout();
    this.#maybeShortenTimeout();
  }

  #maybeShortenTimeout(): void {
    if (this.fastElections === 0) return;
    this.fastElections--;
    this.electionTimeout = MIN_FAST_ELECTION_TICKS + Math.floor(this.options.random() * 3);
  }

  /**
   * Starts leading, and appends a no-op (section 6.4). A leader commits the entries of earlier terms only by committing
   * an entry of its own term (section 3.6.2). Without the no-op, those entries would stay uncommitted until a client
   * writes, and reads and membership changes would wait just as long.
   */
  becomeLeader(): void {
    if (this.role !== 'candidate' || this.vote !== this.id)
      throw new Error(`invariant: a ${this.role} that voted for ${this.vote} becomes the leader`);
    this.#enter(this.term, this.id);
    this.role = 'leader';
    this.fastElections = 0;
    const firstOwn = this.log.last + 1;
    this.leading = new Leadership(this.options, this.conf, firstOwn, this.candidateTicks);
    const self = this.leading.self;
    if (self !== undefined) {
      // The leader counts towards a quorum only with the entries that are durable on its disk (section 10.2.1).
      self.match = this.log.stable;
      self.becomeReplicate();
      self.next = firstOwn + 1;
    }
    this.appendOwn(EntryKind.Noop, NO_DATA);
  }

  /**
   * Appends a new entry as the leader. A leader only ever adds to its log (section 3.5), so an index and a term
   * identify one entry in the whole group. For `isAwaited`, see `RaftCore.propose`.
   */
  appendOwn(kind: Kind, data: Uint8Array, isAwaited = true): void {
    if (this.role !== 'leader') throw new Error(`invariant: a ${this.role} creates an entry`);
    this.log.append({ term: this.term, index: index(this.log.last + 1), kind, data });
    if (isAwaited) this.leadership.awaitedIndex = this.log.last;
  }

  /**
   * Records a message from the leader of the current term. A candidate of that term has lost, and becomes a follower
   * (section 3.4). A second leader in one term proves that some member has voted twice, so the replica stops.
   */
  onLeaderMessage(from: ReplicaId): void {
    if (this.leader === from && this.role === 'follower') {
      this.restartElectionTimer();
      return;
    }
    if (this.leader !== NO_REPLICA) {
      throw new DivergedError(`invariant: both ${this.leader} and ${from} are leaders in term ${this.term}`);
    }
    this.becomeFollower(this.term, from);
  }

  /**
   * Clears the leader after its process has exited. An election starts within a few ticks and is retried quickly, since
   * other members may notice the exit later. This shortcut is not in the dissertation. A false report can at worst
   * cause a needless election, because safety does not depend on timing (section 3.9).
   */
  forgetLeader(): void {
    if (this.role !== 'follower' || this.leader === NO_REPLICA) return;
    this.failReads();
    this.leader = NO_REPLICA;
    this.fastElections = FAST_ELECTIONS;
    this.electionTimeout = this.electionElapsed + Math.floor(this.options.random() * 3);
  }

  /** Reports all pending ReadIndex requests as lost. Called when the leader changes. */
  failReads(): void {
    const lost = this.leading === null ? this.forwarded.drain() : this.leading.reads.drainOwn();
    for (const context of lost) this.reads.push({ context, index: null });
  }
}

function checkOptions(options: CoreOptions): void {
  const positive = (name: keyof CoreOptions): void => {
    const value = options[name];
    if (typeof value !== 'number' || !Number.isSafeInteger(value) || value <= 0) {
      throw new Error(`core option ${name} must be a positive integer, not ${String(value)}`);
    }
  };
  positive('id');
  positive('heartbeatTicks');
  positive('electionTicks');
  positive('maxInflightMessages');
  positive('maxInflightBytes');
  positive('maxMessageBytes');
  positive('maxUncommittedBytes');
  if (options.electionTicks <= options.heartbeatTicks)
    throw new Error('core option electionTicks must be above heartbeatTicks');
}
