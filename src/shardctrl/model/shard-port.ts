/**
 * The interface through which the controller's drivers call shard leaders; `kv` implements it. The guards table in
 * docs/design/migration.md specifies the response to each slot command.
 *
 * Requests and responses are sent between nodes as they are, so property names and tags are part of the protocol.
 */

import type { GroupId, Index, NodeId } from '../../raft/index.ts';
import type { MemberStep, Membership } from './member-change.ts';
import type { ReadOnlyList } from './read-only.ts';
import type { PlacedShard, ShardMember } from './shard-map.ts';
import type { SlotRanges } from './slot-ranges.ts';

/** Index of the controller log entry that started a batch. Shards use it as a fencing token. */
export type MoveId = number;

/** Replicated state of one slot in one shard. */
export const SlotState = { None: 0, Own: 1, Exporting: 2, Frozen: 3, Importing: 4 } as const;
export type SlotState = (typeof SlotState)[keyof typeof SlotState];

/** How the slot's latest move ended in this shard. */
export const MoveOutcome = { Open: 0, Installed: 1, Aborted: 2, Undone: 3, Given: 4 } as const;
export type MoveOutcome = (typeof MoveOutcome)[keyof typeof MoveOutcome];

/** Totals over a set of slots. `bytes` and `digest` include idempotency records. */
export interface SlotTotals {
  readonly keys: number;
  readonly bytes: number;
  /** 128-bit additive digest, 32 hexadecimal digits. Digests of disjoint slot sets add up. */
  readonly digest: string;
  readonly idempotencyRecords: number;
}

export interface FreezeReceipt extends SlotTotals {
  /** The source's revision counter at the freeze. */
  readonly revision: number;
  /** The source's replicated clock at the freeze (Unix time). */
  readonly clockMs: number;
  /** Index of the Freeze entry in the source's log. */
  readonly index: number;
}

/** An entry in a shard's log. */
export type LogPosition = readonly [shard: GroupId, index: number];

export interface InstallCommand {
  readonly kind: 'install';
  readonly move: MoveId;
  readonly round: number;
  readonly slots: SlotRanges;
  readonly digest: string;
  readonly revision: number;
  readonly clockMs: number;
  /** The source's Freeze entry and its handoff vector. */
  readonly handoff: { readonly freeze: LogPosition; readonly inherited: readonly LogPosition[] };
  /** The source's read-only prefixes. Absent if it has never logged any. */
  readonly readOnly?: ReadOnlyList;
}

/** The new shard of a split. */
export type ChildShard = Pick<PlacedShard, 'id' | 'members'>;

export interface BeginExportCommand {
  readonly kind: 'begin_export';
  readonly move: MoveId;
  readonly slots: SlotRanges;
  /** Set for a split: the blank replicas of this shard start from a checkpoint at this entry. */
  readonly child?: ChildShard | undefined;
}

export type SlotCommand =
  | BeginExportCommand
  | { readonly kind: 'freeze'; readonly move: MoveId; readonly round: number; readonly slots: SlotRanges }
  | InstallCommand
  | { readonly kind: 'fence'; readonly move: MoveId; readonly round: number; readonly slots: SlotRanges }
  | { readonly kind: 'thaw'; readonly move: MoveId; readonly round: number; readonly slots: SlotRanges }
  | { readonly kind: 'abort_import'; readonly move: MoveId; readonly slots: SlotRanges }
  | { readonly kind: 'unfreeze'; readonly move: MoveId; readonly slots: SlotRanges }
  /** `install` is the destination's Install entry. */
  | {
      readonly kind: 'release';
      readonly move: MoveId;
      readonly slots: SlotRanges;
      readonly install?: LogPosition | undefined;
    };

/** Rejections are final unless noted. */
export type SlotResponse =
  | { readonly kind: 'ok' }
  | { readonly kind: 'frozen'; readonly receipt: FreezeReceipt }
  /** Carries the index of the Install entry and the destination's totals at that point. */
  | { readonly kind: 'installed'; readonly index: number; readonly totals: SlotTotals }
  | { readonly kind: 'aborted' }
  | { readonly kind: 'undone' }
  | { readonly kind: 'thawed' }
  /** The move is over: the shard has seen a higher fencing token. */
  | { readonly kind: 'ended' }
  | { readonly kind: 'stale' }
  | { readonly kind: 'round_over' }
  /** The digests differ. Copy again before the next Install. */
  | { readonly kind: 'mismatch'; readonly totals: SlotTotals }
  /** Another move holds these slots, or they have locks. Retry later. */
  | { readonly kind: 'busy' };

/** `leader` may include followers. A member that does not respond counts as a follower, unless it is down. */
export type UnownedRowHolders = 'none' | 'followers' | 'leader';

export type Installed = Extract<SlotResponse, { kind: 'installed' }>;

/** The shard gave no definite response. The command may or may not have been applied, and is safe to retry. */
export class ShardUnavailable extends Error {
  override readonly name = 'ShardUnavailable';
}

export interface SlotStats {
  readonly slot: number;
  readonly keys: number;
  readonly bytes: number;
}

/** Nodes that still host a replica, and nodes that did not respond. */
export interface LeftoverReplicas {
  readonly hosting: readonly NodeId[];
  readonly silent: readonly NodeId[];
}

/** A position in the source's sequence of dirty keys, valid only on the leader that issued it. */
export interface ChangeCursor {
  readonly issuer: string;
  readonly sequence: number;
}

/** What one call of a bulk copy has achieved. Sizes are counted as in `SlotTotals`. */
export interface ScanProgress {
  /** Where the next call continues, on any replica of the source. Null once all records are copied. */
  readonly cursor: string | null;
  readonly keys: number;
  readonly bytes: number;
  /** The current size of the slots. */
  readonly totalBytes: number;
}

export type CopyResponse =
  | {
      readonly kind: 'copied';
      readonly records: number;
      readonly bytes: number;
      /** Where the next copy resumes. */
      readonly changeCursor: ChangeCursor;
      /** Dirty keys and idempotency records that remain to be copied. */
      readonly left: number;
      /** An estimate of their size. */
      readonly leftBytes: number;
      /** Set by a bulk copy. */
      readonly scan?: ScanProgress | undefined;
    }
  | { readonly kind: 'rejected'; readonly reason: SlotResponse };

export type MemberStepResponse = { readonly kind: 'begun' } | { readonly kind: 'rejected'; readonly detail: string };

/** Tells the source leader to send records to the destination. */
export interface CopyRequest {
  readonly from: GroupId;
  readonly to: GroupId;
  readonly move: MoveId;
  readonly slots: SlotRanges;
  /** Copy the changes after this cursor, or all records if null. */
  readonly since: ChangeCursor | null;
  /** Rate limit in bytes per second, or null. */
  readonly maxRate: number | null;
  /** Continues a bulk copy, or starts one if null. Ignored with `since`. */
  readonly cursor: string | null;
  /** Whether the node's throttle and `maxRate` apply. */
  readonly throttled: boolean;
  /** The rate that the copy needs to outrun the writers, which takes precedence over the node's throttle. */
  readonly minRowsPerS?: number | undefined;
  /** Delays clients' writes to the slots by up to this long, for the next few seconds. */
  readonly writeDelayMs: number;
}

/**
 * Tells the source leader to run Freeze, copy the last changes and send Install, with no round trip to the controller
 * while clients wait. Idempotent, even across leader changes.
 */
export interface CutoverRequest {
  readonly from: GroupId;
  readonly to: GroupId;
  readonly move: MoveId;
  readonly round: number;
  readonly slots: SlotRanges;
  readonly since: ChangeCursor;
  /** Install is not sent if the last changes take longer than this. */
  readonly maxPauseMs: number;
}

export type CutoverResponse =
  /** `pauseMs` runs from Freeze to the Install response. It is null if an earlier leader froze the slots. */
  | {
      readonly kind: 'installed';
      readonly frozen: FreezeReceipt;
      readonly installed: Installed;
      readonly pauseMs: number | null;
    }
  /** The pause limit was exceeded. The slots are frozen and Install is unconfirmed. */
  | { readonly kind: 'late'; readonly frozen: FreezeReceipt; readonly changeCursor: ChangeCursor }
  /** The slots are frozen and the destination's digest differs. */
  | { readonly kind: 'mismatch'; readonly frozen: FreezeReceipt; readonly totals: SlotTotals }
  /** The source rejected Freeze, or the destination rejected a page or Install. */
  | { readonly kind: 'rejected'; readonly shard: GroupId; readonly reason: SlotResponse };

/** Unless noted, calls reject with `ShardUnavailable` if there is no definite response within `timeoutMs`. */
export interface ShardPort {
  slotCommand(shard: GroupId, command: SlotCommand, timeoutMs: number): Promise<SlotResponse>;
  /** Sends pages for about a second. Resolves once the destination has confirmed them all, or has rejected one. */
  copy(request: CopyRequest, timeoutMs: number): Promise<CopyResponse>;
  cutOver(request: CutoverRequest, timeoutMs: number): Promise<CutoverResponse>;
  /**
   * Waits a few seconds for each member of `child` to be ready for a checkpoint of `from`, or to have started from one.
   * A member's result is false if it has failed or is down, and null if that is still open. Never rejects.
   */
  splitStep(step: 'prepare' | 'fork', from: GroupId, child: ChildShard): Promise<readonly (boolean | null)[]>;
  /** Keys and bytes per non-empty slot, from the leader's applied state. */
  slotStats(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<readonly SlotStats[]>;
  /** True once the slots are in state `None` and nothing of them is left in the shard's replicated state. */
  purged(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<boolean>;
  /** Resolves once the shard has a leader that has committed in its term, and has logged the feature `level`. */
  ready(shard: GroupId, timeoutMs: number, level?: number): Promise<void>;
  /** Resolves once the shard has committed a probe entry. A shard with full disks is `ready` but fails this. */
  probeCommit(shard: GroupId, timeoutMs: number): Promise<void>;
  /** Like `probeCommit`, but also requires disk space for new data. */
  probeWritable(shard: GroupId, timeoutMs: number): Promise<void>;
  /**
   * Makes the members delete the rows left from an earlier stay of the slots ahead of other cleanup, and reports who
   * still has any. Never rejects.
   */
  expediteCleanup(shard: GroupId, slots: SlotRanges): Promise<UnownedRowHolders>;
  /** The configuration of a shard or the controller, from its leader. */
  membership(group: GroupId, timeoutMs: number): Promise<Membership>;
  /**
   * Requests one step of a membership change. `begun` means proposed, not completed. The leader rejects the step if the
   * configuration has changed since `confIndex`, or if it is unsafe, as when a learner has not caught up.
   */
  memberStep(group: GroupId, confIndex: Index, step: MemberStep, timeoutMs: number): Promise<MemberStepResponse>;
  /** Whether the replica exists and is not corrupt; null if its node does not respond. Never rejects. */
  isReplicaHealthy(group: GroupId, member: ShardMember, timeoutMs: number): Promise<boolean | null>;
  /** Finds which of `members` still hold data of the group. Never rejects. */
  leftoverReplicas(shard: GroupId, members: readonly ShardMember[], timeoutMs: number): Promise<LeftoverReplicas>;
}
