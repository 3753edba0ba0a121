/** Types shared by the transaction commands. Results travel as JSON, so their property names are part of the format. */

import type { GroupId } from '../../../../raft/index.ts';
import type { LogPosition, SlotRanges } from '../../../../shardctrl/index.ts';
import type { KvRecord, Tally, TxnRequest, WriteResult } from '../../../api/data/keys.ts';
import type { ErrorCode } from '../../../api/errors.ts';
import type { ApiError, OperationPosition } from '../../../api/result.ts';
import type { Blocked } from './types.ts';

/** A transaction, or the part of one that concerns one shard. Only the home's part has the idempotency key. */
export interface TxnPart extends TxnRequest {
  /** The cluster time at which the request arrived. Older transactions get contended locks first. */
  readonly startedMs: number;
  /** The other parts have no failure branch, so a false comparison in this part determines the whole result. */
  readonly hasWholeFailure?: boolean;
}

/** The members of a shared commit, or their parts on one shard. A member keeps its position, and is null if absent. */
export type MemberParts = readonly (TxnPart | null)[];

/** Identifies one attempt to commit across shards. */
export interface TxnId {
  readonly home: GroupId;
  /** The log index of its `txn_begin`. For a shared commit, that of any applied entry of its coordinator's term. */
  readonly index: number;
  /** Only set for a shared commit. Distinguishes those with the same index. */
  readonly serial?: number;
}

/** Converts the expiry times of a client's writes to the clock of a shard. Its leader sets both fields. */
export interface TimeShift {
  /** Unix time minus cluster time. */
  readonly unixOffsetMs: number;
  /** Is added to each TTL. */
  readonly ttlMarginMs: number;
}

/** What a committed transaction writes on one shard. */
export interface WrittenPart {
  readonly shard: GroupId;
  /** The log index of the entry that took the locks or, on the home of a shared commit, that wrote the keys. */
  readonly index: number;
  /** In the form of `LockKey.name`. */
  readonly keys: readonly string[];
  /** The position of the transaction in a shared commit. */
  readonly member?: number;
}

/** Lets the recovery from a lost majority find all parts of a committed transaction from any one of them. */
export interface Manifest {
  /** 0 for a shared commit. */
  readonly startedMs: number;
  readonly parts: readonly WrittenPart[];
}

/** A commit, as the history of each of its shards records it. */
export interface CommittedTxn extends Omit<Decision, 'participants'> {
  readonly id: TxnId;
}

/** The decision to commit. An abort is never stored. */
export interface Decision {
  /** Selects the branch. A shared commit has one value for each member, which is null if the member has no effect. */
  readonly succeeded: boolean | readonly (boolean | null)[];
  /** The revision of all writes. Each member of a shared commit adds its position. */
  readonly revision: number;
  /** The shards other than the home, each with the index of the prepare whose vote counted. */
  readonly participants: readonly LogPosition[];
  /** Absent if at most one shard writes, since the transaction cannot be applied in part then. */
  readonly manifest?: Manifest | undefined;
}

interface Read extends Omit<KvRecord, 'value' | 'expiresMs'> {
  readonly kind: 'found';
  readonly base64: string;
  readonly expiresInMs: number | null;
}

/** A write with `limits` reports the bytes that it adds, if it changes anything. See `conclude`. */
export type StepResult = (WriteResult | Read) & { readonly grownBytes?: number };

/** What one shard has found in the ranges of its part. */
export interface RangeVote {
  /** For each range. A tally stops at the number of keys that decides its comparison. */
  readonly tallies: readonly Tally[];
  /** The tallies cover the keys of these slots. */
  readonly slots: SlotRanges;
  /** When the first of the counted keys will expire, or 0 if none will. */
  readonly expiresMs: number;
}

/** What a part would return in each branch. A branch is null if its results are too large or it cannot be taken. */
export interface Evaluation {
  /** All of the part's comparisons of keys hold. */
  readonly holds: boolean;
  /** Present if the part has ranges, unless the shard has refuted it. */
  readonly ranges?: RangeVote | undefined;
  readonly success: readonly StepResult[] | null;
  readonly failure: readonly StepResult[] | null;
  /** The shard's revision counter. */
  readonly revision: number;
}

/** An evaluation that gets the results of one branch once the comparisons of all parts have chosen it. */
export type PartialEvaluation = { -readonly [Field in keyof Evaluation]: Evaluation[Field] };

/** The part's keys are locked. */
export interface Vote extends Evaluation {
  readonly kind: 'voted';
  /** The log index of the entry that took the locks. */
  readonly index: number;
  /** The shard's handoff vector. */
  readonly handoff: readonly LogPosition[];
}

export interface Committed {
  readonly kind: 'committed';
  readonly succeeded: boolean;
  readonly results: readonly (StepResult & { readonly shard: string })[];
  /** What a session must have seen of the shards other than the home. */
  readonly positions: readonly LogPosition[];
}

/** The transaction or its chosen branch cannot run. Nothing was applied, and nothing is recorded for a retry. */
export interface Invalid {
  readonly kind: 'txn_invalid';
  readonly code: ErrorCode;
  readonly detail: string;
  readonly reason?: NonNullable<ApiError['reason']>;
  /** See `ApiError.operation`. */
  readonly operation?: OperationPosition;
}

/** A member was left out of a shared commit. `deferred` needs another shared commit, and `too_large` one of its own. */
export type Declined = Blocked | { readonly kind: 'deferred' } | { readonly kind: 'too_large' };

/** What a shard has done with one member of a shared commit. See refute.ts for `refuted`. */
export type Verdict =
  { readonly kind: 'admitted' } | { readonly kind: 'refuted'; readonly vote: Evaluation } | Declined;

/**
 * A locked key's record, or only its name if it is missing. Type and value are empty unless a member reads them, except
 * that a held lock has a short value by which it can be recognized.
 */
export type VotedRecord =
  | readonly [name: string]
  | readonly [
      name: string,
      revision: number,
      version: number,
      expiresMs: number,
      lease: string,
      type: string,
      base64: string,
    ];

/** A shard's evaluation of its part of one member. */
export interface MemberVote extends Evaluation {
  /** The slots of the part's keys, from which the home can tell the part. */
  readonly slots: readonly number[];
}

/** What the home needs to know about the keys that a shard has locked for a shared commit. */
export interface SharedVote extends Pick<Vote, 'index' | 'revision' | 'handoff'> {
  /** The shard's clock when it took the locks. */
  readonly clockMs: number;
  readonly shift: TimeShift;
  /** The keys of the members that the home has to evaluate. */
  readonly records: readonly VotedRecord[];
  /** A JSON list with a `MemberVote` for each of the other members, and null elsewhere. Needs feature level 6. */
  readonly evaluations?: Buffer | undefined;
}

export type ShardVote = SharedVote & { readonly shard: GroupId };
