/**
 * What the controller's driver asks of shards. Implemented by kv (by a message to the shard's leader); the answers are
 * those of the guards table in the design's resharding.md, decided by the shard's replicated state machine.
 *
 * Every command carries its move id `move`: the index of the controller's log entry that started the attempt. It is the fence.
 */
import type { GroupId, Index, NodeId } from '../../raft/index.js';
import type { MemberStep, Membership } from './member-change.js';
import type { ShardMember } from './shard-map.js';
import type { SlotRanges } from './slot-ranges.js';

export type MoveId = number;

/** State of one slot in one shard (replicated there). */
export const SlotState = { None: 0, Own: 1, Exporting: 2, Frozen: 3, Purging: 4, Importing: 5 } as const;
export type SlotState = (typeof SlotState)[keyof typeof SlotState];

/** How the newest move that a slot has seen ended here. */
export const MoveOutcome = { Open: 0, Installed: 1, Aborted: 2, Undone: 3, Given: 4 } as const;
export type MoveOutcome = (typeof MoveOutcome)[keyof typeof MoveOutcome];

/** Sums over all records of a set of slots, idempotency records included in `digest` and `bytes`. */
export interface SlotTotals {
  readonly keys: number;
  readonly bytes: number;
  /** 128-bit additive digest, 32 hexadecimal digits. Sums of disjoint slot sets add up. */
  readonly digest: string;
  readonly idempotencyRecords: number;
}

export interface FreezeReceipt extends SlotTotals {
  /** The source's revision counter at the freeze. */
  readonly revision: number;
  /** The source's replicated clock at the freeze, milliseconds since 1970. */
  readonly clock_ms: number;
  /** Index of the Freeze entry in the source's log. */
  readonly index: number;
}

export interface InstallCommand {
  readonly kind: 'install';
  readonly move: MoveId;
  readonly round: number;
  readonly slots: SlotRanges;
  readonly digest: string;
  readonly revision: number;
  readonly clock_ms: number;
}

export type SlotCommand =
  | { readonly kind: 'begin_export'; readonly move: MoveId; readonly slots: SlotRanges }
  | { readonly kind: 'freeze'; readonly move: MoveId; readonly round: number; readonly slots: SlotRanges }
  | InstallCommand
  | { readonly kind: 'bar'; readonly move: MoveId; readonly round: number; readonly slots: SlotRanges }
  | { readonly kind: 'thaw'; readonly move: MoveId; readonly round: number; readonly slots: SlotRanges }
  | { readonly kind: 'abort_import'; readonly move: MoveId; readonly slots: SlotRanges }
  | { readonly kind: 'unfreeze'; readonly move: MoveId; readonly slots: SlotRanges }
  | { readonly kind: 'delete'; readonly move: MoveId; readonly slots: SlotRanges };

/** Refusals are final for this command unless the comment says otherwise. */
export type SlotResponse =
  | { readonly kind: 'ok' }
  | { readonly kind: 'frozen'; readonly receipt: FreezeReceipt }
  /** `sums` of the destination at Install; `index` of the Install entry. */
  | { readonly kind: 'installed'; readonly index: number; readonly sums: SlotTotals }
  | { readonly kind: 'aborted' }
  | { readonly kind: 'undone' }
  | { readonly kind: 'thawed' }
  /** Below the floor: that move is over here. */
  | { readonly kind: 'ended' }
  | { readonly kind: 'stale' }
  | { readonly kind: 'round_over' }
  /** Digests differ: drain again, then Install again. */
  | { readonly kind: 'mismatch'; readonly sums: SlotTotals }
  /** Another move has these slots, or earlier data is not purged yet: retry later. */
  | { readonly kind: 'busy' };

export type Installed = Extract<SlotResponse, { kind: 'installed' }>;

/** Not an answer of the state machine: the command may or may not have been carried out. Every command may be repeated. */
export class ShardUnavailable extends Error {
  override readonly name = 'ShardUnavailable';
}

export interface SlotStats {
  readonly slot: number;
  readonly keys: number;
  readonly bytes: number;
}

/** Of a retired shard: the members whose data is not gone, or not known to be. */
export interface LeftoverReplicas {
  readonly hosting: readonly NodeId[];
  readonly silent: readonly NodeId[];
}

/** Up to where a copy has told what changed; means something only to the leader that made it. */
export interface ChangeCursor {
  readonly by: string;
  readonly note: number;
}

export type CopyResponse =
  | {
      readonly kind: 'copied';
      readonly records: number;
      readonly bytes: number;
      /** Where the next copy goes on. */
      readonly mark: ChangeCursor;
      /** How many keys and idempotency records have changed since. */
      readonly left: number;
    }
  | { readonly kind: 'refused'; readonly answer: SlotResponse };

export type MemberStepResponse = { readonly kind: 'begun' } | { readonly kind: 'refused'; readonly detail: string };

/** Records that the source's leader is to send to another shard. */
export interface CopyRequest {
  readonly from: GroupId;
  readonly to: GroupId;
  readonly move: MoveId;
  readonly slots: SlotRanges;
  /** null: all records. Else what has changed since an earlier copy. */
  readonly since: ChangeCursor | null;
  /** At most so many bytes a second; null: as fast as it goes beside what the shards serve. */
  readonly maxRate: number | null;
  /** It ends early once more keys have changed, since it would be given up anyhow; null: it goes on to its end. */
  readonly notesMax: number | null;
}

/**
 * What clients wait for, done by the source's leader in one breath: Freeze, what has changed since the last copy, and Install behind it. Asked again
 * it is the same work; and another leader goes on from where the shards are.
 */
export interface CutoverRequest {
  readonly from: GroupId;
  readonly to: GroupId;
  readonly move: MoveId;
  readonly round: number;
  readonly slots: SlotRanges;
  readonly since: ChangeCursor;
  /** Where the last changes take longer, Install does not follow them. */
  readonly max_pause_ms: number;
}

export type CutoverResponse =
  /** `pause_ms`: from before Freeze until the destination was known to serve; null: an earlier leader has frozen them. */
  | {
      readonly kind: 'installed';
      readonly frozen: FreezeReceipt;
      readonly installed: Installed;
      readonly pause_ms: number | null;
    }
  /** It took too long: the slots are frozen, and the destination has not said that it has installed them. */
  | { readonly kind: 'late'; readonly frozen: FreezeReceipt; readonly mark: ChangeCursor }
  /** The slots are frozen, and what the destination has of them is something else. */
  | { readonly kind: 'mismatch'; readonly frozen: FreezeReceipt; readonly sums: SlotTotals }
  /** Freeze by the source, or what follows by the destination. */
  | { readonly kind: 'refused'; readonly shard: GroupId; readonly answer: SlotResponse };

/** All calls but `remains` and `sound` reject with `ShardUnavailable` after `timeout_ms` without a definite answer. */
export interface ShardPort {
  slotCommand(shard: GroupId, command: SlotCommand, timeoutMs: number): Promise<SlotResponse>;
  /** Resolves when the destination has confirmed all; `refused` where it took a page otherwise. */
  copy(order: CopyRequest, timeoutMs: number): Promise<CopyResponse>;
  cutOver(order: CutoverRequest, timeoutMs: number): Promise<CutoverResponse>;
  /** Keys and bytes by slot, as of the leader's applied state; slots without data are left out. */
  slotStats(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<readonly SlotStats[]>;
  /** True once nothing of these slots is left at the shard: state NONE, no records. */
  purged(shard: GroupId, slots: SlotRanges, timeoutMs: number): Promise<boolean>;
  /** Resolves once the shard has a leader that has committed in its term. */
  ready(shard: GroupId, timeoutMs: number): Promise<void>;
  /** Resolves once the shard has committed an entry that is made for this. One whose disks are full to the last byte is ready, and does not. */
  probeCommit(shard: GroupId, timeoutMs: number): Promise<void>;
  /** The same of one that also has room for more data. */
  probeWritable(shard: GroupId, timeoutMs: number): Promise<void>;
  /**
   * Gives the space of slots that left `shard` back to the disks of all members that are there. It may take longer than
   * `timeout_ms`: asked again under the same `run`, by whomever, it is the same work, and what is done is not done again.
   */
  reclaim(shard: GroupId, run: string, timeoutMs: number): Promise<void>;
  /** The configuration of a group, the controller's included, as its leader has it. */
  membership(group: GroupId, timeoutMs: number): Promise<Membership>;
  /**
   * Asks a group's leader for one step. `begun`: it is in its log, or on its way; that says nothing of its end. `refused`: not
   * possible now, in words: something has changed since `seenAt` (its `confIndex`), a newcomer has not caught up.
   */
  memberStep(group: GroupId, seenAt: Index, step: MemberStep, timeoutMs: number): Promise<MemberStepResponse>;
  /** Whether this replica is there, and sound; null: its node does not say. Never rejects. */
  isReplicaHealthy(group: GroupId, member: ShardMember, timeoutMs: number): Promise<boolean | null>;
  /** Who of `members` still has data of this retired shard, as far as they answer within `timeout_ms`. Never rejects. */
  leftoverReplicas(shard: GroupId, members: readonly ShardMember[], timeoutMs: number): Promise<LeftoverReplicas>;
}
