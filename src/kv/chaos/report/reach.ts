/**
 * Decides which guarantees a run has not fully tested. A check that passes says little about a guarantee if the
 * fault that puts the guarantee at risk has not run.
 */
import { CUT_SHORT, matchesName } from '../monitor/journal.ts';
import type { Outcome, Untested } from './run-record.ts';

interface Guarantee {
  /** As in docs/guarantees.md. */
  readonly name: string;
  /** Each of these checks must have come to a result. */
  readonly checks: readonly string[];
  /** Each of these faults must have run to its end. For a family, any of its variants will do. */
  readonly faults: readonly string[];
}

export const GUARANTEES: readonly Guarantee[] = [
  { name: 'Durability', checks: ['plain'], faults: ['disk-stall:followers', 'disk-stall:leader', 'power-cut:all'] },
  {
    name: 'Consistency',
    checks: ['plain', 'txn', 'retries'],
    faults: ['deposed-leader', 'partition:leaders', 'coordinator'],
  },
  { name: 'Safe retries', checks: ['plain', 'retries'], faults: ['late:replies', 'late:never', 'reshard'] },
  { name: 'No late writes', checks: ['plain'], faults: ['late:requests'] },
  { name: 'Consistent lists', checks: ['list', 'bank'], faults: ['slow', 'reshard'] },
  { name: 'No phantoms', checks: ['phantoms'], faults: ['reshard'] },
  { name: 'Ordered logs', checks: ['logs'], faults: ['coordinator'] },
  { name: 'Complete watches', checks: ['watch'], faults: ['kill', 'move'] },
  { name: 'Leases', checks: ['leases'], faults: ['kill'] },
  { name: 'Locks', checks: ['locks'], faults: ['kill'] },
  {
    name: 'Safe resharding',
    checks: ['plain', 'dataset', 'retries'],
    faults: ['former-owner', 'move', 'reshard:split', 'reshard:merge'],
  },
  { name: 'Node failures', checks: [], faults: ['outage:long'] },
  { name: 'Disk faults', checks: ['plain'], faults: ['disk-full', 'disk-stall:one', 'corrupt:log', 'corrupt:state'] },
  { name: 'Corruption while a node runs', checks: ['dataset', 'retries'], faults: ['corrupt:running'] },
  { name: 'Clock faults', checks: ['leases', 'dataset'], faults: ['clock:one', 'clock:all'] },
];

export const REACH_TITLE = 'Guarantees that this run has not fully tested';

const listed = (noun: string, names: readonly string[]): string[] =>
  names.length === 0 ? [] : [`the ${noun}${names.length === 1 ? '' : 's'} ${names.join(', ')}`];

/** Returns the guarantees of which the run could have missed a breach, each with what the run has lacked. */
export function outOfReach({ checks, journal }: Pick<Outcome, 'checks' | 'journal'>): Untested[] {
  const resultOf = (name: string): string | undefined => checks.find((check) => check.name === name)?.result;
  const hasRun = (name: string): boolean =>
    journal.faults.some(({ nemesis, ended }) => matchesName(nemesis, name) && ended !== CUT_SHORT);
  return GUARANTEES.flatMap((guarantee) => {
    if (guarantee.checks.some((name) => resultOf(name) === 'failed')) return [];
    const lacking = [
      ...listed(
        'workload',
        guarantee.checks.filter((name) => resultOf(name) !== 'passed'),
      ),
      ...listed(
        'fault',
        guarantee.faults.filter((name) => !hasRun(name)),
      ),
    ];
    return lacking.length === 0 ? [] : [{ name: guarantee.name, reason: `needs ${lacking.join(' and ')}` }];
  });
}
