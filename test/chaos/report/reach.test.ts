import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { RESHARD_KINDS } from '../../../src/kv/chaos/drivers/reshard-driver.ts';
import { NEMESES } from '../../../src/kv/chaos/nemeses/registry.ts';
import { GUARANTEES, outOfReach } from '../../../src/kv/chaos/report/reach.ts';
import { renderRecheck } from '../../../src/kv/chaos/report/terminal.ts';
import { WORKLOADS } from '../../../src/kv/chaos/workloads/registry.ts';

const ALL_FAULTS = [...NEMESES.map(({ name }) => name), ...RESHARD_KINDS];

const runOf = (faults: readonly string[], inconclusive = '') => ({
  ...{ prefix: '', findings: [], planned: ALL_FAULTS, interrupted: false },
  checks: WORKLOADS.map(
    ({ name }) => ({ name, result: name === inconclusive ? 'inconclusive' : 'passed', reason: '' }) as const,
  ),
  journal: {
    faults: faults.map(
      (nemesis) => ({ nemesis, what: '', track: 'faults', beganMs: 1, healedMs: 2, ended: '' }) as const,
    ),
    crashes: [],
    stalls: [],
  },
});

it('has an entry for each guarantee of the documents', () => {
  const page = readFileSync(new URL('../../../docs/guarantees.md', import.meta.url), 'utf8');
  const documented = [...page.matchAll(/^- \*\*(.+?)\.?\*\*/gm)].map(([, name]) => name);
  expect(GUARANTEES.map(({ name }) => name)).toEqual(documented);
});

it('reaches every guarantee in a complete run', () => {
  expect(outOfReach(runOf(ALL_FAULTS))).toEqual([]);
  expect(renderRecheck(runOf(ALL_FAULTS))).toMatch(/\nPASSED: no violations, and every shard recovered in time$/);
});

it('names what a run has lacked, including a fault that was planned and never ran', () => {
  const faults = ALL_FAULTS.filter((name) => !['disk-stall:leader', 'power-cut:all', 'late:requests'].includes(name));
  expect(outOfReach(runOf(faults, 'phantoms'))).toEqual([
    { name: 'Durability', reason: 'needs the faults disk-stall:leader, power-cut:all' },
    { name: 'No late writes', reason: 'needs the fault late:requests' },
    { name: 'No phantoms', reason: 'needs the workload phantoms' },
  ]);
  expect(renderRecheck(runOf(faults))).toMatch(
    /has not fully tested\n {2}Durability: .*\n {2}No late writes: .*\n\nPASSED: .*; not fully tested: 2 of 15 guarantees$/,
  );
});

it('reaches no guarantee without faults', () => {
  expect(outOfReach(runOf([]))).toHaveLength(GUARANTEES.length);
});

it('does not count a fault that the end of the run has cut short', () => {
  const run = runOf(ALL_FAULTS);
  const faults = run.journal.faults.map((each) =>
    each.nemesis === 'outage:long' ? { ...each, ended: 'cut short' } : each,
  );
  expect(outOfReach({ ...run, journal: { ...run.journal, faults } })).toEqual([
    { name: 'Node failures', reason: 'needs the fault outage:long' },
  ]);
});

it('does not list a guarantee whose check has failed', () => {
  const run = runOf([]);
  const checks = run.checks.map((each) => (each.name === 'txn' ? { ...each, result: 'failed' as const } : each));
  const names = outOfReach({ ...run, checks }).map(({ name }) => name);
  expect(names).toEqual(GUARANTEES.map(({ name }) => name).filter((name) => name !== 'Consistency'));
});
