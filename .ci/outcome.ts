/** Counts what passed and names what failed. */
import { relative } from 'node:path';

export interface Outcome {
  readonly passed: number;
  readonly failures: readonly string[];
}

/** One element of `testResults` in Vitest's JSON report. */
export interface FileReport {
  readonly name: string;
  readonly status: string;
  readonly assertionResults: readonly TestReport[];
}

interface TestReport {
  readonly fullName: string;
  readonly status: string;
  readonly failureMessages?: readonly string[];
}

/** Includes the start of the error, because the summary is often all that is kept of a CI log. */
function describeFailure({ fullName, status, failureMessages = [] }: TestReport): string {
  const errors = failureMessages.slice(0, 1).map((message) => message.replace(/\s+/g, ' ').slice(0, 500));
  return [`${fullName} (${status})`, ...errors].join(': ');
}

/**
 * Returns the outcome of a Vitest run. A skipped test is a failure: tests skip themselves where a tool or a privilege
 * is missing, and CI would otherwise pass without having checked them.
 */
export function outcomeOfTests(files: readonly FileReport[], exitCode: number | null): Outcome {
  const failures: string[] = [];
  let passed = 0;
  for (const { name, status, assertionResults: tests } of files) {
    const path = relative('.', name);
    const notPassed = tests.filter((test) => test.status !== 'passed');
    passed += tests.length - notPassed.length;
    failures.push(...notPassed.map((test) => `${path}: ${describeFailure(test)}`));
    if (status === 'failed' && notPassed.length === 0) failures.push(`${path}: failed on import or in a hook`);
  }
  // An unhandled rejection or a crashed worker shows only in the exit code.
  if (failures.length === 0 && exitCode !== 0) failures.push(`Vitest exited with ${exitCode ?? 'a signal'}`);
  if (failures.length === 0 && passed === 0) failures.push('no test ran');
  return { passed, failures };
}
