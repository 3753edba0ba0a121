/** Fault parameters that invariants must allow for. */

/** Maximum relative error of a clock's rate. */
export const MAX_CLOCK_DRIFT = 0.05;

/** The smallest group that tolerates a failure. */
export const MIN_MEMBERS = 3;

/** A plan whose `max_pause_ms` is at most this is allowed to fail. */
export const SHORT_PAUSE_MS = 150;

/** The pause budget that only dry runs use, so no real plan may have it. */
export const DRY_RUN_PAUSE_MS = 59_999;
