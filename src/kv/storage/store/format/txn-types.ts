/** Types shared by the transaction commands. Results travel as JSON, so their property names are part of the format. */

import type { GroupId } from '../../../../raft/index.js';
import type { LogPosition } from '../../../../shardctrl/index.js';
import type { KvRecord, TxnRequest, WriteResult } from '../../../api/data/keys.js';
import type { ErrorCode } from '../../../api/errors.js';

/** A transaction, or the part of one that concerns one shard. Only the home's part has the idempotency key. */
export interface TxnPart extends TxnRequest {
  /** The cluster time at which the request arrived. Older transactions get contended locks first. */
  readonly startedMs: number;
}

/** Identifies one attempt to commit across shards: the home shard and the log index of its `txn_begin`. */
export interface TxnId {
  readonly home: GroupId;
  readonly index: number;
}

/** What a committed transaction writes on one shard. */
export interface WrittenPart {
  readonly shard: GroupId;
  /** The log index of the entry that took the locks. */
  readonly index: number;
  /** In the form of `LockKey.name`. */
  readonly keys: readonly string[];
}

/** Lets the recovery from a lost majority find all parts of a committed transaction from any one of them. */
export interface Manifest {
  readonly startedMs: number;
  readonly parts: readonly WrittenPart[];
}

/** A commit, as the history of each of its shards records it. */
export interface CommittedTxn extends Omit<Decision, 'participants'> {
  readonly id: TxnId;
}

/** The decision to commit. An abort is never stored. */
export interface Decision {
  /** Selects the branch. */
  readonly succeeded: boolean;
  /** The revision of all writes. */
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

export type StepResult = WriteResult | Read;

/** What a part would return in each branch. A branch is null if its results are too large or it cannot be taken. */
export interface Evaluation {
  /** All of the part's comparisons hold. */
  readonly holds: boolean;
  readonly success: readonly StepResult[] | null;
  readonly failure: readonly StepResult[] | null;
  /** The shard's revision counter. */
  readonly revision: number;
}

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
}
