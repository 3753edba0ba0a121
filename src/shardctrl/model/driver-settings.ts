/** How much the driver does at once, and how patient it is. */
export interface DriverSettings {
  /** Batches on their way at once, not counting those whose shards do not answer and those that are only purged. */
  readonly batchesMax: number;
  /** The same for any one node that hosts a replica of a batch's source or destination. */
  readonly batchesPerNodeMax: number;
  /** Of one move: the next is exported while one is frozen. */
  readonly batchesPerMoveMax: number;
  /** Published batches of one source whose purge is not finished: above it no further batch leaves that source. */
  readonly purgesPerSourceMax: number;
  /** A batch is closed at whichever comes first; a slot that is larger by itself goes alone. */
  readonly batchKeys: number;
  readonly batchBytes: number;
  readonly batchSlots: number;
  /** Attempts that may fail in a row before the plan fails. */
  readonly attemptsMax: number;
  /** How often a batch is copied because digests differ. */
  readonly copiesMax: number;
  /** How often a batch is frozen before it is given up because its last changes did not fit into the pause. */
  readonly freezesMax: number;
  /** How often a batch has its turn and is not frozen, since a shard does not answer in time, before it is given up. */
  readonly notReadyMax: number;
  /** How often a freeze of a batch is put off because it would take too long just then. */
  readonly deferralsMax: number;
  /** So few changes left to copy are worth a freeze; and how often they are copied before it is tried all the same. */
  readonly cutoverThreshold: number;
  readonly catchUpPassesMax: number;
  /** So many changes waiting to be copied are too many: the source keeps a note of each. */
  readonly dirtyKeysMax: number;
  /** How long a destination may be without a leader before what is being copied to it is undone. */
  readonly destinationTimeoutMs: number;
  readonly callTimeoutMs: number;
  readonly reclaimTimeoutMs: number;
  /** What has left a source gives its space back before the plan ends once it is at least so much, and such a part of what is left there. */
  readonly reclaimMinBytes: number;
  readonly reclaimFraction: number;
  /** Waiting time after a failure: doubles from the first to the last. */
  readonly backoffMinMs: number;
  readonly backoffMaxMs: number;
  /** Between two questions whether a purge has ended: at first, and at most. */
  readonly purgePollMinMs: number;
  readonly purgePollMaxMs: number;
  /** How long a plan waits for nodes that answer to remove the data of its retired shards. */
  readonly removalTimeoutMs: number;
  /** Between two looks at a change of members that waits for something. */
  readonly memberPollMs: number;
  /** How long a newcomer may be away before its change is given up. */
  readonly learnerTimeoutMs: number;
  /** How many replicas of nodes that stay away are made anew at once, groups that do not answer not counted. */
  readonly rebuildsMax: number;
  /** How often the driver looks whether a change of members is due by itself. */
  readonly repairIntervalMs: number;
  /** How often it looks whether shards are led by whom they should be. */
  readonly groupCheckIntervalMs: number;
  /** Between two attempts to have a shard led by whom it should be. */
  readonly transferBackoffMs: number;
  /** The same for nodes that do not answer: they do it when they come back. */
  readonly unreachableRemovalTimeoutMs: number;
  /** How long nothing is placed on a node that answered and made no replica that works. */
  readonly placementBackoffMs: number;
  /** How long a newcomer may get nothing, or nothing but beginnings, before its change is given up. */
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
  reclaimTimeoutMs: 60_000,
  reclaimMinBytes: 64 * 1024 * 1024,
  reclaimFraction: 1 / 4,
  backoffMinMs: 50,
  backoffMaxMs: 2_000,
  purgePollMinMs: 50,
  purgePollMaxMs: 500,
  memberPollMs: 100,
  learnerTimeoutMs: 30_000,
  rebuildsMax: 2,
  repairIntervalMs: 1_000,
  groupCheckIntervalMs: 5_000,
  transferBackoffMs: 60_000,
  removalTimeoutMs: 60_000,
  unreachableRemovalTimeoutMs: 10_000,
  placementBackoffMs: 600_000,
  catchUpTimeoutMs: 120_000,
};
