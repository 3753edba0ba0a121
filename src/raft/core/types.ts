/** Data types of the Raft core. Names follow etcd-io/raft and Ongaro's dissertation, whose sections are cited here. */

declare const brand: unique symbol;

/** A Raft term. 0 is "before the first election". */
export type Term = number & { readonly [brand]: 'term' };
/** A position in the log. 0 is "before the first entry". */
export type Index = number & { readonly [brand]: 'index' };

export const term = (n: number): Term => n as Term;
export const index = (n: number): Index => n as Index;

/**
 * Identifies a member within its group. An id is never reused, and a rebuilt replica gets a new one (section 3.8).
 * Under its old id, it would be trusted to remember the votes and entries that it has lost.
 */
export type ReplicaId = number;
/** A node's name, such as `n1`. */
export type NodeId = string;
/** One Raft group. 0 is the controller; shard `sN` is group N. Never reused. */
export type GroupId = number;

export const NO_REPLICA: ReplicaId = 0;

export const EntryKind = {
  /** Payload for the state machine. */
  Command: 0,
  /** An encoded `ConfChange` (confchange-codec.ts). */
  ConfChange: 1,
  /** An empty entry. One starts each leader's term (`CoreState.becomeLeader`). */
  Noop: 2,
} as const;
export type EntryKind = (typeof EntryKind)[keyof typeof EntryKind];

export interface Entry {
  readonly term: Term;
  readonly index: Index;
  readonly kind: EntryKind;
  readonly data: Uint8Array;
}

/**
 * What a replica stores besides its entries. Term and vote are Raft's persistent state (section 3.8). The stored commit
 * index may lag behind the real one; see `RaftCore.#takeHardState`.
 */
export interface HardState {
  readonly term: Term;
  readonly vote: ReplicaId;
  readonly commit: Index;
}

/** A replica and the node that hosts it. */
export interface Member {
  readonly id: ReplicaId;
  readonly node: NodeId;
}

/**
 * A configuration (section 4.3). Outside a joint change `outgoing` and `learnersNext` are empty.
 * Within one, a decision needs a majority of `voters` and a majority of `outgoing`.
 */
export interface ConfState {
  readonly voters: readonly Member[];
  readonly outgoing: readonly Member[];
  readonly learners: readonly Member[];
  /** Voters of `outgoing` that become learners when the joint configuration is left. */
  readonly learnersNext: readonly Member[];
  /** Leave the joint configuration automatically once it is applied. */
  readonly autoLeave: boolean;
}

export const NO_MEMBERS: ConfState = { voters: [], outgoing: [], learners: [], learnersNext: [], autoLeave: false };

export type ConfChangeStep =
  | { readonly op: 'add_voter'; readonly member: Member }
  | { readonly op: 'add_learner'; readonly member: Member }
  | { readonly op: 'remove'; readonly id: ReplicaId };

export interface ConfChange {
  /** An empty list leaves the joint configuration. Several steps, or a `joint_*` transition, enter one. */
  readonly steps: readonly ConfChangeStep[];
  readonly transition: 'auto' | 'joint_implicit' | 'joint_explicit';
}

/**
 * The last entry included in a snapshot, and the configuration at that entry (section 5.1). The next Append is checked
 * against the index and term, and the entries that produced the configuration may be gone.
 */
export interface SnapshotMeta {
  readonly index: Index;
  readonly term: Term;
  readonly conf: ConfState;
}

export const NO_ENTRIES: readonly Entry[] = Object.freeze([]);

export type Role = 'follower' | 'pre_candidate' | 'candidate' | 'leader' | 'learner';

/** A read may be served once `index` is applied. A null index means the request was lost and must be retried. */
export interface ReadState {
  readonly context: number;
  readonly index: Index | null;
}

/** `ok: false` guarantees that nothing was appended. */
export type ProposeResult =
  | { readonly ok: true; readonly first: Index; readonly term: Term }
  | { readonly ok: false; readonly reason: 'not_leader' | 'transferring' | 'too_many_uncommitted' };

export type ConfChangeResult =
  | { readonly ok: true; readonly first: Index; readonly term: Term }
  | {
      readonly ok: false;
      readonly reason:
        | 'not_leader'
        | 'transferring'
        | 'change_in_progress'
        | 'term_not_committed'
        | 'learner_behind'
        | 'outdated'
        | 'invalid';
      readonly detail: string;
    };

export type TransferResult =
  | { readonly ok: true }
  | { readonly ok: false; readonly reason: 'not_leader' | 'unknown_member' | 'learner' | 'already_leader' | 'busy' };

export interface Progress {
  readonly id: ReplicaId;
  readonly match: Index;
  readonly next: Index;
  readonly state: 'probe' | 'replicate' | 'snapshot';
  readonly recentActive: boolean;
  readonly inflightMessages: number;
  readonly inflightBytes: number;
  readonly learner: boolean;
}

export interface CoreStatus {
  readonly id: ReplicaId;
  readonly role: Role;
  readonly term: Term;
  readonly vote: ReplicaId;
  readonly leader: ReplicaId;
  readonly commit: Index;
  readonly applied: Index;
  readonly firstIndex: Index;
  readonly lastIndex: Index;
  readonly stableIndex: Index;
  readonly conf: ConfState;
  /** See `RaftCore.confIndex`. */
  readonly confIndex: Index;
  readonly transferTo: ReplicaId;
  readonly uncommittedBytes: number;
  /** Empty unless leader. */
  readonly progress: readonly Progress[];
}

export interface CoreOptions {
  readonly id: ReplicaId;
  /** The election timeout is randomized in [electionTicks, 2 * electionTicks). */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** Uniform in [0, 1). */
  readonly random: () => number;
  /** Limits per follower. */
  readonly maxInflightMessages: number;
  readonly maxInflightBytes: number;
  /** Maximum size of the entries in one Append. */
  readonly maxMessageBytes: number;
  /** Proposals fail with `too_many_uncommitted` above this backlog. */
  readonly maxUncommittedBytes: number;
  /** As recovered from the log. */
  readonly hardState: HardState;
  /** Index and term of the entry before `entries[0]`. */
  readonly compacted: { readonly index: Index; readonly term: Term };
  readonly entries: readonly Entry[];
  /** The state machine's applied index. `conf` is the configuration at that index. */
  readonly applied: Index;
  readonly conf: ConfState;
}
