/** Error codes that a plan request may legitimately return during faults. */
export const EXPECTED_PLAN_ERRORS: ReadonlySet<string> = new Set([
  'conflict',
  'no_leader',
  'outcome_unknown',
  'plan_impossible',
  'unavailable',
]);

/** A dry run neither conflicts with another plan nor needs a commit, so it has fewer. */
export const EXPECTED_DRY_RUN_ERRORS: ReadonlySet<string> = new Set(['plan_impossible', 'unavailable']);
