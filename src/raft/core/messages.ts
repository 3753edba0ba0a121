/**
 * The messages between the replicas of a group. Write the fields of a message in the order of their declaration, so that
 * all messages of a type share one V8 hidden class.
 */
import type { Entry, Index, ReplicaId, SnapshotMeta, Term } from './types.ts';

/** The numbers are part of the wire format. */
export const MessageType = {
  PreVote: 1,
  PreVoteResponse: 2,
  Vote: 3,
  VoteResponse: 4,
  Append: 5,
  AppendResponse: 6,
  Heartbeat: 7,
  HeartbeatResponse: 8,
  InstallSnapshot: 9,
  ReadIndex: 10,
  ReadIndexResponse: 11,
  TimeoutNow: 12,
} as const;
export type MessageType = (typeof MessageType)[keyof typeof MessageType];

interface Header<Name extends keyof typeof MessageType> {
  readonly type: (typeof MessageType)[Name];
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  /** The sender's term. A PreVote and its grant carry the term that the candidate would start. */
  readonly term: Term;
}

/** Requests a vote (section 3.4), or checks whether a vote would be granted (section 9.6). */
export interface VoteRequest extends Header<'PreVote' | 'Vote'> {
  /** Index and term of the candidate's last entry. */
  readonly lastIndex: Index;
  readonly lastTerm: Term;
  /** Index and term of the candidate's last committed entry. */
  readonly commit: Index;
  readonly commitTerm: Term;
  /** The leader started this election with TimeoutNow, so voters respond even though they have a leader. */
  readonly isTransfer: boolean;
}

export interface VoteResponse extends Header<'PreVoteResponse' | 'VoteResponse'> {
  readonly reject: boolean;
  /** Index and term of the voter's last committed entry. Both are 0 in a grant. */
  readonly commit: Index;
  readonly commitTerm: Term;
}

/** Replicates entries (section 3.5). Without entries, it probes the follower's log or announces a commit. */
export interface Append extends Header<'Append'> {
  /** Index and term of the entry before `entries`, which the follower must have. */
  readonly prevIndex: Index;
  readonly prevTerm: Term;
  /** The `entryChecksum` of the entry at `prevIndex`, or 0 if the follower need not compare it. */
  readonly prevChecksum: number;
  readonly entries: readonly Entry[];
  /** The leader's commit index, capped at the end of this Append. */
  readonly commit: Index;
  /** The index of the first entry of the leader's term. */
  readonly termStartIndex: Index;
  /** The leader's log ends where this Append ends. */
  readonly reachesLogEnd: boolean;
}

/** Acknowledges an Append or a snapshot. */
export interface AppendAcceptance extends Header<'AppendResponse'> {
  readonly reject: false;
  /** The follower's log is durable and equal to the leader's up to this index. */
  readonly matchIndex: Index;
  /** The follower needs no commit notices. See `RaftCore.deferCommits`. */
  readonly defersCommits: boolean;
}

/** Reports that the follower lacks the entry that precedes an Append. */
export interface AppendRejection extends Header<'AppendResponse'> {
  readonly reject: true;
  /** The `prevIndex` of the rejected Append. */
  readonly prevIndex: Index;
  /** Index and term of the follower's last entry that may match the leader's log. */
  readonly hintIndex: Index;
  readonly hintTerm: Term;
}

/**
 * Keeps followers from starting an election (section 3.4). In the dissertation, a heartbeat is an Append without
 * entries. As in etcd, ours is a message of its own that does not compare the logs, so it may overtake Appends.
 */
export interface Heartbeat extends Header<'Heartbeat'> {
  /** The leader's commit index, capped at what the follower has acknowledged. */
  readonly commit: Index;
  /** The entry at `commit` is from the leader's term. */
  readonly isCommitInTerm: boolean;
  /** See `RaftCore.commitBound`. The runtime replaces it with 2^53 - 1 if the leader may be deposed. */
  readonly commitBound: Index;
  /** The tick of this leadership in which the heartbeat was sent, counted from 1. */
  readonly sentTick: number;
  /** The ReadIndex round that a response confirms, or 0 if no round is in flight. */
  readonly readRound: number;
  /** The `nonce` of the follower's latest response, or 0. The runtime sets it. */
  readonly echoedNonce: number;
}

export interface HeartbeatResponse extends Header<'HeartbeatResponse'> {
  /** Both are copied from the heartbeat. */
  readonly sentTick: number;
  readonly readRound: number;
  /** Lets the follower bound the age of the heartbeat that echoes it. The runtime sets it. */
  readonly nonce: number;
}

/** Never sent: the follower's runtime creates it once a snapshot is fully received. The data bypasses the core. */
export interface InstallSnapshot extends Header<'InstallSnapshot'> {
  readonly snapshot: SnapshotMeta;
}

/** A follower's request for a read index (section 6.4). */
export interface ReadIndex extends Header<'ReadIndex'> {
  /** Repeated in the response. A retry has the same id. */
  readonly requestId: number;
}

export interface ReadIndexResponse extends Header<'ReadIndexResponse'> {
  readonly requestId: number;
  /** The reads may be served once this index is applied. Null if the sender is not the leader or its queue is full. */
  readonly readIndex: Index | null;
}

/** Tells a follower to campaign immediately (section 3.10). */
type TimeoutNow = Header<'TimeoutNow'>;

export type Message =
  | VoteRequest
  | VoteResponse
  | Append
  | AppendAcceptance
  | AppendRejection
  | Heartbeat
  | HeartbeatResponse
  | InstallSnapshot
  | ReadIndex
  | ReadIndexResponse
  | TimeoutNow;

export const isVoteRequest = (message: Message): message is VoteRequest =>
  message.type === MessageType.PreVote || message.type === MessageType.Vote;

export const isVoteResponse = (message: Message): message is VoteResponse =>
  message.type === MessageType.PreVoteResponse || message.type === MessageType.VoteResponse;

export const isAcceptance = (message: Message): message is AppendAcceptance =>
  message.type === MessageType.AppendResponse && !message.reject;
