/** The results of the safety checks, which are reported separately from the progress of the cluster. */

export interface SafetyCheck {
  /** A workload, or `members`. */
  readonly name: string;
  /** `incomplete`: one part ran and found no violation, and another could not run. */
  readonly result: 'passed' | 'failed' | 'incomplete' | 'not_run';
  /** Why the check, or a part of it, did not run. Otherwise empty. */
  readonly reason: string;
}

const RESULTS = { failed: 'FAILED', passed: 'passed', incomplete: 'incomplete', not_run: 'not run' } as const;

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
