/** The mutable state shared by the modules of the core (Raft paper, Figure 2), and the transitions between roles. */

import { DivergedError } from './errors.js';
import { Leadership } from './leadership/leadership.js';
import { LogView } from './log/log-view.js';
import { ForwardedReads } from './reads/forwarded-reads.js';
import { Outbox } from './ready/outbox.js';
import { WriteQueue } from './ready/write-queue.js';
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
} from './types.js';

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
   * Set if TimeoutNow arrived while a committed membership change was not applied. The campaign starts once it is,
   * because votes must be counted under the current configuration.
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

  randomizeElectionTimeout(): void {
    const { electionTicks, random } = this.options;
    this.electionTimeout = electionTicks + Math.floor(random() * electionTicks);
  }

  restartElectionTimer(): void {
    this.electionElapsed = 0;
  }

  /**
   * Advances the election timer and returns true if it has expired. Without a leader, the timer pauses during disk
   * writes; otherwise disks slower than the timeout would prevent any election from finishing.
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

  /** A new leader does not know the commit index yet, but it cannot be past the first entry of its term. */
  get commitBound(): number {
    return Math.max(this.log.commit, this.leading?.firstOwn ?? 0);
  }

  // ---- Role transitions

  /**
   * Resets everything that belongs to one role. The vote is cleared only with a new term, since a replica that steps
   * down within a term could otherwise vote twice in it.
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

  /** Starts a PreVote round (section 9.6). The term and the vote stay, so losing the round disturbs nobody. */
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
   * Starts leading with a no-op. Entries of earlier terms can be committed only through one of the current term
   * (section 3.6.2), and reads must wait for that.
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
      // The leader counts towards a quorum only with what its own disk holds, like any other member.
      self.match = this.log.stable;
      self.becomeReplicate();
      self.next = firstOwn + 1;
    }
    this.appendOwn(EntryKind.Noop, NO_DATA);
  }

  /** Appends a new entry as the leader. For `isAwaited`, see `RaftCore.propose`. */
  appendOwn(kind: Kind, data: Uint8Array, isAwaited = true): void {
    if (this.role !== 'leader') throw new Error(`invariant: a ${this.role} creates an entry`);
    this.log.append({ term: this.term, index: index(this.log.last + 1), kind, data });
    if (isAwaited) this.leadership.awaitedIndex = this.log.last;
  }

  /** Records a message from the leader of the current term. */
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
   * other members may notice the exit later.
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
