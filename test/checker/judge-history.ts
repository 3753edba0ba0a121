/** Runs the linearizability and revision checks on a history of puts, gets and deletes. */
import type { Operation } from './history.js';
import { registerModel } from './register-model.js';
import { checkRevisions } from './revision-oracle.js';
import { type CheckOptions, checkLinearizable } from './wgl.js';

/** Returns a failure report, or null if both checks pass. An undecided history counts as a failure. */
export function judgeHistory(history: readonly Operation[], options: CheckOptions = {}): string | null {
  const linearizable = checkLinearizable(registerModel, history, options);
  const revisions = checkRevisions(history);
  const complaints: string[] = [];
  if (!linearizable.ok) {
    complaints.push(linearizable.kind === 'violation' ? linearizable.violation.message : linearizable.message);
  }
  if (!revisions.ok) complaints.push(revisions.message);
  return complaints.length === 0 ? null : complaints.join('\n\n');
}
