/** Derives the verdict of a run, and its exit code, from its most severe result. */
import { matchesName, type Note } from '../monitor/journal.ts';
import { GUARANTEES, outOfReach } from './reach.ts';
import type { Outcome } from './run-record.ts';

export const EXIT = {
  ok: 0,
  /** A safety violation, such as a non-linearizable history or a lost key. */
  violation: 1,
  usage: 2,
  /** A shard did not recover in time, or a plan, join or drain did not finish. */
  noProgress: 3,
  /** A node exited unexpectedly, or the harness failed. */
  crash: 4,
  /** Nothing failed, but too little was tested to call it a pass. */
  inconclusive: 5,
  /** Interrupted before any failure. */
  interrupted: 130,
} as const;

export type Verdict = Exclude<keyof typeof EXIT, 'usage'>;

/** Returns the planned faults and changes that did not happen. */
export const neverRan = ({ planned, journal }: Outcome): string[] =>
  planned.filter((name) => !journal.faults.some(({ nemesis }) => matchesName(nemesis, name)));

/** Returns why a run without failures is not a pass, or null if it is one. */
function doubtOf(outcome: Outcome): string | null {
  const open = outcome.checks.find(({ result }) => result !== 'passed');
  if (open !== undefined) return `${open.name}: ${open.reason}`;
  const { planned } = outcome;
  return planned.length > 0 && neverRan(outcome).length === planned.length ? 'none of the selected faults ran' : null;
}

export function verdictOf(outcome: Outcome): Verdict {
  const { findings, journal, interrupted } = outcome;
  if (findings.length > 0) return 'violation';
  if (journal.crashes.length > 0) return 'crash';
  if (journal.stalls.length > 0) return 'noProgress';
  if (interrupted) return 'interrupted';
  return doubtOf(outcome) === null ? 'ok' : 'inconclusive';
}

const MAX_CAUSE_LENGTH = 200;

const firstLineOf = ([first]: readonly Note[]): string => first!.text.split('\n')[0]!.slice(0, MAX_CAUSE_LENGTH);

function describeReach(outcome: Outcome): string {
  const { length } = outOfReach(outcome);
  return length === 0 ? '' : `; not fully tested: ${length} of ${GUARANTEES.length} guarantees`;
}

/** Returns the verdict as one line. */
export function describeVerdict(outcome: Outcome): string {
  switch (verdictOf(outcome)) {
    case 'ok':
      return `PASSED: no violations, and every shard recovered in time${describeReach(outcome)}`;
    case 'violation':
      return `VIOLATION: a safety check failed (${[...new Set(outcome.findings.map(({ workload }) => workload))].join(', ')})`;
    case 'crash':
      return `CRASH: ${firstLineOf(outcome.journal.crashes)}`;
    case 'noProgress':
      return `NO PROGRESS: ${firstLineOf(outcome.journal.stalls)}`;
    case 'inconclusive':
      return `INCONCLUSIVE: ${doubtOf(outcome)}`;
    case 'interrupted':
      return 'INTERRUPTED: no failures so far';
  }
}
