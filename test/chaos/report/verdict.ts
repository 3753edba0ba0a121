/** Derives the verdict of a run from its most severe result. */
import type { Verdict } from '../exit-codes.js';
import type { RunRecord } from './run-record.js';

export function verdictOf({
  findings,
  journal,
  interrupted,
}: Pick<RunRecord, 'findings' | 'journal' | 'interrupted'>): Verdict {
  if (findings.length > 0) return 'violation';
  if (journal.crashes.length > 0) return 'crash';
  if (journal.stalls.length > 0) return 'noProgress';
  return interrupted ? 'interrupted' : 'ok';
}

export const VERDICT_TEXT: Readonly<Record<Verdict, string>> = {
  ok: 'OK: no violations, every shard served in time',
  violation: 'VIOLATION: a safety check failed',
  crash: 'CRASH: a node exited unexpectedly, or the harness failed',
  noProgress: 'NO PROGRESS: a shard did not recover or an operation did not finish in time',
  interrupted: 'INTERRUPTED: no failures so far',
};
