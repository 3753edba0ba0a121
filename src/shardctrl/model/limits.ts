/** Bounds and defaults for the number, size and weight of shards. */

/** Bounds the per-group overhead of a cluster and the size of a plan. */
export const MAX_SHARDS = 1024;

export const MIN_REPLICAS = 2;
export const REPLICAS_DEFAULT = 3;
/** More voters slow down commits for little gain. */
export const MAX_REPLICAS = 7;

export const WEIGHT_DEFAULT = 1;
/** Beyond these bounds a shard would get nearly nothing or nearly everything. */
export const MIN_WEIGHT = 0.01;
export const MAX_WEIGHT = 100;

/** A cluster that averages fewer writes per millisecond never overtakes a revision derived from the time. */
export const REVISIONS_PER_MS = 1_024;
