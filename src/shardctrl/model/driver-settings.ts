/** Concurrency limits, retry budgets and timeouts of the plan and member drivers. */

export interface DriverSettings {
  /** Active batches in total. Stalled and published batches do not count. */
  readonly batchesMax: number;
  /** Active batches per node that hosts a replica of the source or destination. */
  readonly batchesPerNodeMax: number;
  /** Batches per plan move. Two let one copy while the other cuts over. */
  readonly batchesPerMoveMax: number;
  /** A source with this many batches awaiting their purge starts no more. */
  readonly purgesPerSourceMax: number;
  /** Batch size limits. A single slot that exceeds them forms its own batch. */
  readonly batchKeys: number;
  readonly batchBytes: number;
  readonly batchSlots: number;
  /** The same limits for moves with much data. They keep a copy short enough for `dirtyKeysMax`. */
  readonly wideBatch: { readonly keys: number; readonly bytes: number; readonly slots: number };
  /** Consecutive failed batches of one move that fail the plan. */
  readonly attemptsMax: number;
  /** Digest mismatches that abort a batch. */
  readonly copiesMax: number;
  /** Failed cutover rounds that abort a batch. */
  readonly freezesMax: number;
  /** Times the shards may be found not ready to freeze before the batch is aborted. */
  readonly notReadyMax: number;
  /** Times a cutover may be deferred because it is predicted to exceed the pause limit. */
  readonly deferralsMax: number;
  /** A cutover starts once at most this many dirty keys remain, or after `catchUpPassesMax` futile passes. */
  readonly cutoverThreshold: number;
  readonly catchUpPassesMax: number;
  /** More dirty keys than this abort the batch, since the source keeps them in memory. */
  readonly dirtyKeysMax: number;
  /** How long a destination may be unable to accept data before its batches are aborted. */
  readonly destinationTimeoutMs: number;
  readonly callTimeoutMs: number;
  /** The retry delay doubles from the minimum to the maximum. */
  readonly backoffMinMs: number;
  readonly backoffMaxMs: number;
  /** Bounds of the interval for polling a purge. */
  readonly purgePollMinMs: number;
  readonly purgePollMaxMs: number;
  /** How long a plan waits for reachable nodes to delete the replicas of retired shards. */
  readonly removalTimeoutMs: number;
  /** Interval for polling a membership change. It is shorter after a step, which usually takes one commit. */
  readonly memberPollMs: number;
  /** How long a learner may be unhealthy, or the target members lack a quorum, before the change is aborted. */
  readonly learnerTimeoutMs: number;
  /**
   * Automatic membership changes in flight: in total, per node that receives a replica, and per node that sends one. A
   * repair may exceed each limit by one. Stalled and lagging changes do not count.
   */
  readonly movesMax: number;
  readonly movesToNodeMax: number;
  readonly movesFromNodeMax: number;
  /** Until no node has joined for this long, spreading gives replicas only to nodes that have none. */
  readonly joinSettleMs: number;
  /** Interval for finding automatic membership changes. */
  readonly repairIntervalMs: number;
  /** Interval for checking the leaders and members of groups against the map. */
  readonly groupCheckIntervalMs: number;
  /** Initial delay between transfers of a shard's leadership to its preferred leader. */
  readonly transferBackoffMs: number;
  /** Like `removalTimeoutMs`, when only unreachable nodes remain. */
  readonly unreachableRemovalTimeoutMs: number;
  /** How long automatic placement avoids a node or group that caused a membership change to abort. */
  readonly placementBackoffMs: number;
  /** How long a learner may make no progress before the change is aborted. */
  readonly catchUpTimeoutMs: number;
}

export const DRIVER_DEFAULTS: DriverSettings = {
  batchesMax: 16,
  batchesPerNodeMax: 2,
  batchesPerMoveMax: 2,
  purgesPerSourceMax: 8,
  batchKeys: 4_000,
  batchBytes: 1024 * 1024,
  batchSlots: 512,
  wideBatch: { keys: 256 * 1024, bytes: 64 * 1024 * 1024, slots: 4_096 },
  attemptsMax: 10,
  copiesMax: 3,
  freezesMax: 5,
  notReadyMax: 20,
  deferralsMax: 5,
  cutoverThreshold: 16,
  catchUpPassesMax: 10,
  dirtyKeysMax: 100_000,
  destinationTimeoutMs: 60_000,
  callTimeoutMs: 2_000,
  backoffMinMs: 50,
  backoffMaxMs: 2_000,
  purgePollMinMs: 50,
  purgePollMaxMs: 500,
  memberPollMs: 100,
  learnerTimeoutMs: 30_000,
  movesMax: 32,
  movesToNodeMax: 1,
  movesFromNodeMax: 2,
  joinSettleMs: 3_000,
  repairIntervalMs: 1_000,
  groupCheckIntervalMs: 5_000,
  transferBackoffMs: 60_000,
  removalTimeoutMs: 60_000,
  unreachableRemovalTimeoutMs: 10_000,
  placementBackoffMs: 600_000,
  catchUpTimeoutMs: 120_000,
};
