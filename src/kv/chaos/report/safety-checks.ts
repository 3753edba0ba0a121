/** The results of the safety checks, which are reported separately from the progress of the cluster. */

/**
 * - `inconclusive`: too few operations succeeded, or the history was too complex to decide.
 * - `incomplete`: one part ran and found no violation, and another could not run.
 */
export const CHECK_RESULTS = ['failed', 'passed', 'inconclusive', 'incomplete', 'not_run'] as const;

export interface SafetyCheck {
  /** A workload, or a check that needs the cluster, such as `replicas`. */
  readonly name: string;
  readonly result: (typeof CHECK_RESULTS)[number];
  /** Why the check has neither passed nor failed. Otherwise empty. */
  readonly reason: string;
}

const RESULTS = {
  failed: 'FAILED',
  passed: 'passed',
  inconclusive: 'inconclusive',
  incomplete: 'incomplete',
  not_run: 'not run',
} as const;

/** For example `safety checks: 7 passed, 1 incomplete, 1 not run`. */
export function checksHeadline(checks: readonly SafetyCheck[]): string {
  const counts = Object.entries(RESULTS).flatMap(([result, text]) => {
    const count = checks.filter((check) => check.result === result).length;
    return count === 0 ? [] : [`${count === checks.length ? 'all ' : ''}${count} ${text}`];
  });
  return `safety checks: ${counts.join(', ')}`;
}

export const describeCheck = ({ result, reason }: SafetyCheck): string =>
  reason === '' ? RESULTS[result] : `${RESULTS[result]}: ${reason}`;
