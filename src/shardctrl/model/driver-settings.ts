/** Concurrency limits, retry budgets and timeouts of the plan and member drivers. */

export const DRIVER_DEFAULTS = {
  /** Active batches in total. Stalled and published batches do not count. */
  batchesMax: 16,
  /** Active batches per node that hosts a replica of the source or destination. */
  batchesPerNodeMax: 2,
  /** Batches per plan move. Two let one copy while the other cuts over. */
  batchesPerMoveMax: 2,
  /** A source with this many batches awaiting their purge starts no more. */
  purgesPerSourceMax: 8,
  /** Batch size limits. A single slot that exceeds them forms its own batch. */
  batchKeys: 4_000,
  batchBytes: 1024 * 1024,
  batchSlots: 512,
  /** The same limits for moves with much data. They keep a copy short enough for `dirtyKeysMax`. */
  wideBatch: { keys: 256 * 1024, bytes: 64 * 1024 * 1024, slots: 4_096 },
  /** Consecutive failed batches of one move that fail the plan. */
  attemptsMax: 10,
  /** Digest mismatches that abort a batch. */
  copiesMax: 3,
  /** Failed cutover rounds that abort a batch. */
  freezesMax: 5,
  /** Times the shards may be found not ready to freeze before the batch is aborted. */
  notReadyMax: 20,
  /** Times a cutover may be deferred because it is predicted to exceed the pause limit. */
  deferralsMax: 5,
  /** A cutover starts once at most this many dirty keys remain, or after `catchUpPassesMax` futile passes. */
  cutoverThreshold: 16,
  catchUpPassesMax: 10,
  /** More dirty keys than this abort the batch, since the source keeps them in memory. */
  dirtyKeysMax: 100_000,
  /** How long a destination may be unable to accept data before its batches are aborted. */
  destinationTimeoutMs: 60_000,
  callTimeoutMs: 2_000,
  /** The retry delay doubles from the minimum to the maximum. */
  backoffMinMs: 50,
  backoffMaxMs: 2_000,
  /** Bounds of the interval for polling a purge. */
  purgePollMinMs: 50,
  purgePollMaxMs: 500,
  /** How long a plan waits for reachable nodes to delete the replicas of retired shards. */
  removalTimeoutMs: 60_000,
  /** Interval for polling a membership change. It is shorter after a step, which usually takes one commit. */
  memberPollMs: 100,
  /** How long a learner may be unhealthy, or the target members lack a quorum, before the change is aborted. */
  learnerTimeoutMs: 30_000,
  /**
   * Automatic membership changes in flight: in total, per node that receives a replica, and per node that sends one. A
   * repair may exceed each limit by one. Stalled and lagging changes do not count.
   */
  movesMax: 32,
  movesToNodeMax: 1,
  movesFromNodeMax: 2,
  /** Until no node has joined for this long, spreading gives replicas only to nodes that have none. */
  joinSettleMs: 3_000,
  /** Interval for finding automatic membership changes. */
  repairIntervalMs: 1_000,
  /** Interval for checking the leaders and members of groups against the map. */
  groupCheckIntervalMs: 5_000,
  /** Initial delay between transfers of a shard's leadership to its preferred leader. */
  transferBackoffMs: 60_000,
  /** Like `removalTimeoutMs`, when only unreachable nodes remain. */
  unreachableRemovalTimeoutMs: 10_000,
  /** How long automatic placement avoids a node or group that caused a membership change to abort. */
  placementBackoffMs: 600_000,
  /** How long a learner may make no progress before the change is aborted. */
  catchUpTimeoutMs: 120_000,
};

export type DriverSettings = Readonly<typeof DRIVER_DEFAULTS>;
