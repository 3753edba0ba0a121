/** Renders the terminal summary, the timeline and the JSON of made-up runs. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { temporaryDirectory } from '../../support/temporary-directory.js';
import type { FaultSpan } from '../journal.js';
import { writeFiles } from './files.js';
import type { RunRecord } from './run-record.js';
import { renderSummary } from './terminal.js';

const RUN_MS = 30_000;
const KILL: FaultSpan = {
  nemesis: 'kill:one',
  what: 'kill',
  track: 'faults',
  beganMs: 2_000,
  healedMs: 5_000,
  ended: '',
};

/** Probes of s1 fail from 2 s until `upMs`. */
function render(upMs: number, journal: Partial<RunRecord['journal']> = {}, checks: RunRecord['checks'] = []) {
  const samples = Array.from({ length: RUN_MS / 200 + 1 }, (_, i) => i * 200).map((sentMs) => ({
    shard: 's1',
    sentMs,
    doneMs: sentMs,
    ok: sentMs <= 2_000 || sentMs >= upMs,
  }));
  const record: RunRecord = {
    ...{ command: '', cluster: '', machine: '', runMs: RUN_MS, limitMs: 10_000, interrupted: false },
    ...{ samples, checks, workloads: [], findings: [], planned: [], skipped: [] },
    journal: { faults: [KILL], leaders: [], epochs: [], notes: [], crashes: [], stalls: [], ...journal },
  };
  const out = temporaryDirectory();
  const terminal = renderSummary(record, writeFiles(out, record, []));
  const html = readFileSync(join(out, 'timeline.html'), 'utf8').replaceAll(/&(gt|#62);/g, '>');
  return { terminal, html, json: JSON.parse(readFileSync(join(out, 'events.json'), 'utf8')) };
}

it.each([
  ['caused no outage', 0, 'none', '0.0 s', true, 0],
  ['was survived before its heal', 4_000, '2.0 s (s1)', '0.0 s', true, 0],
  ['outlasted its heal', 7_400, '5.4 s (s1)', '2.4 s', true, 2_400],
  ['outlasted the limit', 19_200, '17.2 s (s1)', '14.2 s (over the limit)', true, 14_200],
  ['outlasted the run', Infinity, '> 28.0 s (s1)', '> 25.0 s (never recovered)', false, null],
])('gives the recovery time of a fault that %s', (_, upMs, outage, recovery, recovered, recoveredMs) => {
  const { terminal, html, json } = render(upMs);
  expect(/^ +kill:one.*/m.exec(terminal)![0].split(/ {2,}/)).toEqual(['', 'kill:one', '1', outage, recovery]);
  expect(html).toContain(`<td>${outage}</td><td>${recovery}</td>`);
  expect(json.faults).toMatchObject([{ recovered, recovered_ms: recoveredMs }]);
});

it('counts an outage that an earlier fault began towards the recovery of a later one', () => {
  const { json } = render(20_000, { faults: [KILL, { ...KILL, beganMs: 16_000, healedMs: 18_000 }] });
  expect(json.faults).toMatchObject([{ recovered_ms: 15_000 }, { recovered_ms: 2_000, outage_ms: 18_000 }]);
});

it('does not wait for the recovery of a shard that was merged into another', () => {
  const { json } = render(Infinity, { epochs: [{ atMs: RUN_MS, epoch: 2, shards: ['s2'] }] });
  expect(json.faults).toMatchObject([{ recovered: true }]);
});

it('keeps the result of a membership operation out of the recovery column', () => {
  const { html } = render(0, { faults: [{ ...KILL, track: 'members', ended: 'in term 6' }] });
  expect(html).toContain('<th>recovery time</th><th>result</th></tr>');
  expect(html).toContain('<td>-</td><td>in term 6</td></tr>');
});

it('gives the results of the safety checks when a run fails for lack of progress', () => {
  const checks = [
    { name: 'bank', result: 'passed', reason: '' },
    { name: 'watch', result: 'not_run', reason: 'no operation was answered' },
  ] as const;
  const { terminal, html, json } = render(Infinity, { stalls: [{ atMs: 15_000, text: 's1 not served' }] }, checks);
  for (const text of [terminal, html]) {
    expect(text).toMatch(/NO PROGRESS: .*\n.*safety checks: 1 passed, 1 not run/);
    expect(text).toMatch(/watch.*not run: no operation was answered/);
  }
  expect(json).toMatchObject({ exit_code: 3, safety_checks: checks, violations: [] });
});
