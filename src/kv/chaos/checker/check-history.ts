/** Runs the linearizability and revision checks on a history of puts, gets and deletes. */
import type { Operation } from './history.ts';
import { type CheckOptions, checkLinearizable } from './linearizability.ts';
import { registerModel } from './register-model.ts';
import { checkRevisions } from './revision-oracle.ts';

/** Returns a failure report, or null if both checks pass. An undecided history counts as a failure. */
export function checkHistory(history: readonly Operation[], options: CheckOptions = {}): string | null {
  const linearizable = checkLinearizable(registerModel, history, options);
  const revisions = checkRevisions(history);
  const failures: string[] = [];
  if (!linearizable.ok) {
    failures.push(linearizable.kind === 'violation' ? linearizable.violation.message : linearizable.message);
  }
  if (!revisions.ok) failures.push(revisions.message);
  return failures.length === 0 ? null : failures.join('\n\n');
}
