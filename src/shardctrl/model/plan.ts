/**
 * Plans, moves, batches and receipts. These immutable values are stored and sent between nodes as they are, so their
 * property names are part of the format. Timestamps are Unix times in milliseconds.
 *
 * A plan has at most one move per pair of shards. A copy runs in batches to keep each freeze short, and a split is
 * a single batch. Shards identify one attempt at one batch by its `MoveId`.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import type { PlacedShard, ShardMember, ShardWeight } from './shard-map.ts';
import type { FreezeReceipt, Installed, MoveId } from './shard-port.ts';
import { countSlots, type SlotRanges, slotsOf, subtractSlots } from './slot-ranges.ts';
import type { ShareBy } from './slot-stats.ts';

/** `p1`, `p2`, … */
export type PlanId = string;
/** `m1`, `m2`, … within a plan. */
type PlanMoveId = string;

type PlanStatus = 'running' | 'paused' | 'done' | 'failed' | 'cancelled';

/** The digest of no records. */
export const ZERO_DIGEST = '0'.repeat(32);

/** The default pause limit. Proposers put it into the command explicitly. */
export const MAX_PAUSE_DEFAULT_MS = 50;

/** Maximum number of warnings added when a plan finishes. */
export const MAX_WARNINGS = 100;

export interface SlotMove {
  readonly from: GroupId;
  readonly to: GroupId;
  readonly slots: SlotRanges;
  /** Present if the move creates `to` from a checkpoint of `from`, instead of copying records. */
  readonly split?: true;
}

export interface PlanMove extends SlotMove {
  readonly id: PlanMoveId;
  /** Slots whose new owner is published. */
  readonly moved: SlotRanges;
  /** Totals over the receipts so far. */
  readonly keys: number;
  readonly bytes: number;
  /** Additive digest of all moved records, 32 hexadecimal digits. */
  readonly digest: string;
  /** The longest freeze of any batch; null before the first. */
  readonly pauseMs: number | null;
  /** Failed batches since the last successful one. */
  readonly failures: number;
  readonly lastFailure: string | null;
  /** Start of the first batch and time of the latest publication; null until they happen. */
  readonly startedMs: number | null;
  readonly publishedMs: number | null;
  /** The subset of `moved` that was rolled forward while the plan was ending, because it was already installed. */
  readonly forward: SlotRanges;
  /** Slots rolled back while the plan was ending. */
  readonly undone: SlotRanges;
}

/** Set when a plan fails or is cancelled. No new batches start, and the plan finishes once none is in flight. */
interface PlanEnding {
  readonly outcome: 'failed' | 'cancelled';
  readonly reason: string;
}

/** A shard's size before and after a plan. Keys and bytes are as of planning time, or null if unknown. */
export interface ShardBalance {
  readonly shard: GroupId;
  readonly weight: number;
  readonly slots: readonly [before: number, after: number];
  readonly keys: readonly [before: number, after: number] | null;
  readonly bytes: readonly [before: number, after: number] | null;
}

/** A change of a shard's number of replicas, or the move of a split-off shard from the nodes of its source. */
export interface ShardResize {
  readonly shard: GroupId;
  readonly before: readonly NodeId[];
  /** The expected members until the change is done, then the actual ones. */
  readonly after: readonly NodeId[];
  /**
   * `outlasting`: the plan has ended, and the membership change goes on. Below feature level 6, such a resize stays
   * `changing` for ever, and its outcome is not recorded.
   */
  readonly phase: 'waiting' | 'changing' | 'outlasting' | 'done';
}

/** Limits set by the operator. */
export interface PlanLimits {
  readonly maxPauseMs: number;
  /** `maxPauseMs` is only a minimum, which rises with the commit latency. */
  readonly adaptivePause?: true | undefined;
  /** Copy rate limit in bytes per second. */
  readonly maxRate: number | null;
  /** Lifts the throttle's latency target for the plan's work, including its cleanup. */
  readonly fast?: boolean | undefined;
  /** The clients' p99 that the plan's work may cause, including its cleanup, in place of the nodes' setting. Never with `fast`. */
  readonly maxLatencyMs?: number | undefined;
}

export interface PlanState {
  readonly id: PlanId;
  readonly kind: 'reshard' | 'move' | 'balance' | 'undo';
  readonly status: PlanStatus;
  readonly ending: PlanEnding | null;
  /** Why the plan failed or was cancelled. */
  readonly reason: string | null;
  /** The overload that a balance plan or an automatic split addresses, or the plan that this one undoes. */
  readonly cause?: string;
  readonly createdMs: number;
  readonly endedMs: number | null;
  /** A cutover that freezes slots for longer is abandoned and retried. */
  readonly maxPauseMs: number;
  /** See `PlanLimits`. */
  readonly adaptivePause?: true;
  /** Copy rate limit in bytes per second; absent if unlimited. */
  readonly maxRate?: number;
  /** Set once the copy rate limit has been lifted. The plan's receipts then understate how fast the cluster copies. */
  readonly hadMaxRate?: true;
  /** See `PlanLimits`. */
  readonly fast?: boolean;
  /** See `PlanLimits`. */
  readonly maxLatencyMs?: number;
  readonly moves: readonly PlanMove[];
  readonly newShards: readonly PlacedShard[];
  readonly retiring: readonly GroupId[];
  /** Absent if there are none. */
  readonly resizes?: readonly ShardResize[];
  /** Number of slots per shard after the plan. */
  readonly shares: readonly (readonly [shard: GroupId, slots: number])[];
  readonly warnings: readonly string[];
  /** Number of receipts written. They are numbered from 1. */
  readonly receipts: number;
  /** True once the plan's moves and receipts have been pruned. */
  readonly pruned: boolean;
  /** Receipts of a pruned plan that remain to be deleted; absent if none. */
  readonly receiptsToDelete?: number;
  readonly by: ShareBy;
  readonly excludedShards: readonly GroupId[];
  readonly excludedNodes: readonly NodeId[];
  readonly balance: readonly ShardBalance[];
  /** The quantity and the weights that the plan has replaced. `weights` lists only those that changed. Absent below level 4. */
  readonly before?: { readonly by: ShareBy; readonly weights: readonly ShardWeight[] };
}

type BatchPhase =
  /** The destination may or may not have installed the slots. */
  | 'running'
  /** To be rolled back, unless the destination has already installed the slots. */
  | 'cancelling'
  /** The destination owns the slots; the source still has to release and purge them. */
  | 'published';

export interface SlotBatch extends SlotMove {
  readonly move: MoveId;
  readonly plan: PlanId;
  readonly planMove: PlanMoveId;
  readonly phase: BatchPhase;
  /** Why the batch is being cancelled. */
  readonly reason: string | null;
  readonly startedMs: number;
  /** Receipt number and epoch of the publication; both 0 until published. */
  readonly receipt: number;
  readonly epoch: number;
  /** Set at the publication. */
  readonly installIndex?: number;
  /** Set if the bulk copy takes more than one call, and before the first cutover of a split. */
  readonly progress?: BatchProgress;
}

export interface BatchProgress {
  /** Where the bulk copy resumes. Null once the slots may have been frozen. */
  readonly cursor: string | null;
  /** Confirmed by the destination so far. */
  readonly keys: number;
  readonly bytes: number;
  /** The size of the whole plan move, or null if it is unknown. */
  readonly moveBytes: number | null;
  /** Absent until the copy has been timed. */
  readonly outlook?: CopyOutlook | undefined;
}

export interface CopyOutlook {
  /** The estimated size of the changed records that must be copied again. */
  readonly backlogBytes: number;
  /** How fast the remaining data has recently shrunk: the copy's rate less that of the writers. */
  readonly bytesPerS: number;
}

/** True if the log shows that the batch has never been frozen. */
export const isResumable = ({ progress, split }: SlotBatch): boolean =>
  progress === undefined ? split === true : progress.cursor !== null;

/** Abort reason after a leader change, which does not count as a failure. The state machine matches on this text. */
export const DRIVER_ENDED = 'its driver has ended';

/** Evidence that the source and destination held the same records at cutover. */
export interface BatchReceipt {
  readonly keys: number;
  readonly bytes: number;
  readonly idempotencyRecords: number;
  readonly sourceDigest: string;
  readonly destinationDigest: string;
  readonly freezeIndex: number;
  readonly installIndex: number;
  readonly revision: number;
  /** The source's replicated clock at the freeze. */
  readonly freezeClockMs: number;
  /** How long the slots were frozen. Null if the driver changed; the pause is then estimated from timestamps. */
  readonly pauseMs: number | null;
}

export const receiptOf = (frozen: FreezeReceipt, installed: Installed, pauseMs: number | null): BatchReceipt => ({
  keys: frozen.keys,
  bytes: frozen.bytes,
  idempotencyRecords: frozen.idempotencyRecords,
  sourceDigest: frozen.digest,
  destinationDigest: installed.totals.digest,
  freezeIndex: frozen.index,
  installIndex: installed.index,
  revision: frozen.revision,
  freezeClockMs: frozen.clockMs,
  pauseMs,
});

export interface StoredReceipt extends BatchReceipt {
  readonly move: MoveId;
  readonly planMove: PlanMoveId;
  readonly slots: SlotRanges;
  readonly epoch: number;
  /** Start and publication of the batch. */
  readonly startedMs: number;
  readonly publishedMs: number;
}

export interface PlanSummary {
  readonly id: PlanId;
  readonly state: PlanStatus;
  readonly createdMs: number;
}

/** Marks a retired shard. Nodes delete its replicas, and its id is never reused. */
export interface Tombstone {
  readonly shard: GroupId;
  readonly members: readonly ShardMember[];
  readonly epoch: number;
  readonly retiredMs: number;
  /**
   * The log index after which no key changed. Absent if the shard has no change history; otherwise nodes keep its
   * replicas until that has expired.
   */
  readonly historyEnd?: number | undefined;
}

export const isFinished = ({ status }: Pick<PlanState, 'status'>): boolean =>
  status !== 'running' && status !== 'paused';

/** True if the plan moves no slots and creates, retires and resizes no shard. */
export const isNoop = (
  plan: { readonly [K in 'moves' | 'newShards' | 'retiring']: readonly unknown[] } & Pick<PlanState, 'resizes'>,
): boolean => plan.moves.length + plan.newShards.length + plan.retiring.length + (plan.resizes?.length ?? 0) === 0;

/** The quantity that the last reshard of an operator distributed evenly, unless an undo has restored an earlier one. */
export const shareByAfter = (plans: readonly PlanState[]): ShareBy =>
  plans.findLast(({ kind, cause }) => kind === 'undo' || (kind === 'reshard' && cause === undefined))?.by ?? 'slots';

export const pendingResizes = (plan: PlanState | null): ShardResize[] =>
  plan?.resizes?.filter(({ phase }) => phase !== 'done') ?? [];

/** The shards on which a plan that overrides the nodes' latency target causes each kind of background work. */
export interface PlanWork {
  readonly copying: readonly GroupId[];
  readonly resizing: readonly GroupId[];
  /** Cleanup outlasts the plan. */
  readonly cleaning: readonly GroupId[];
  /** Absent if the plan is fast. */
  readonly maxLatencyMs?: number;
}

export function planWorkOf(plan: PlanState | null): PlanWork | null {
  if (plan === null || (!plan.fast && plan.maxLatencyMs === undefined)) return null;
  const limit = plan.maxLatencyMs === undefined ? {} : { maxLatencyMs: plan.maxLatencyMs };
  const cleaning = [...new Set(plan.moves.flatMap(({ from, to }) => [from, to]))];
  const resizing = pendingResizes(plan).map(({ shard }) => shard);
  return {
    ...(isFinished(plan) ? { copying: [], resizing: [] } : { copying: cleaning, resizing }),
    cleaning,
    ...limit,
  };
}

/** The slots of a move that are neither moved nor in a batch. */
export function slotsToStart(move: PlanMove, plan: PlanId, batches: Iterable<SlotBatch>): SlotRanges {
  let left = subtractSlots(move.slots, move.moved);
  for (const batch of batches) {
    if (batch.plan === plan && batch.planMove === move.id) left = subtractSlots(left, batch.slots);
  }
  return left;
}

export const isMoved = (move: PlanMove): boolean => countSlots(move.moved) === countSlots(move.slots);

/** The sources and new shards of the splits that are not published yet. Their other work in the plan waits. */
export const shardsAwaitingSplit = ({ moves }: PlanState): ReadonlySet<GroupId> =>
  new Set(moves.flatMap((move) => (move.split && !isMoved(move) ? [move.from, move.to] : [])));

/** Sum of two additive digests, mod 2^128. */
export function addDigests(a: string, b: string): string {
  const sum = (BigInt(`0x${a}`) + BigInt(`0x${b}`)) & ((1n << 128n) - 1n);
  return sum.toString(16).padStart(32, '0');
}

/** Groups single-slot transfers into one move per pair of shards, sorted by (from, to). */
export function groupMoves(transfers: Iterable<{ slot: number; from: GroupId; to: GroupId }>): SlotMove[] {
  const pairs = new Map<string, { from: GroupId; to: GroupId; slots: number[] }>();
  for (const { slot, from, to } of transfers) {
    const key = `${from} ${to}`;
    pairs.getOrInsert(key, { from, to, slots: [] }).slots.push(slot);
  }
  return [...pairs.values()]
    .map(({ from, to, slots }) => ({ from, to, slots: slotsOf(slots) }))
    .sort((a, b) => a.from - b.from || a.to - b.to);
}
