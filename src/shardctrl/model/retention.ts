/** How much history the controller keeps. Apply depends on these values, so changing one needs a new feature level. */

/** Older plans are reduced to a summary. */
export const PLANS_KEPT = 100;
/** Older summaries and their saved layouts are deleted, except for the plan that was last undone. */
export const PLAN_SUMMARIES_KEPT = 1_000;
/** Older epochs are deleted. Epoch 1 stays, because it assigns the initial slots. */
export const EPOCHS_KEPT = 1_024;
/** The latest plan keeps all of its epochs for this long after it ends, so that it can be verified in full. */
export const PLAN_EPOCHS_KEPT_MS = 60 * 60 * 1_000;
