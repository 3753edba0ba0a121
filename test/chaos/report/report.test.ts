/** Renders the terminal summary, the timeline and the JSON of made-up runs. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { HistoryRecorder } from '../../../src/kv/chaos/checker/history.ts';
import type { FaultSpan } from '../../../src/kv/chaos/monitor/journal.ts';
import { readReport, writeReport } from '../../../src/kv/chaos/report/files.ts';
import { judgeHistories } from '../../../src/kv/chaos/report/judge.ts';
import type { RunRecord } from '../../../src/kv/chaos/report/run-record.ts';
import { summarize } from '../../../src/kv/chaos/report/summary.ts';
import { renderSummary } from '../../../src/kv/chaos/report/terminal.ts';
import { PLAIN } from '../../../src/kv/chaos/workloads/plain.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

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
function render(upMs: number, journal: Partial<RunRecord['journal']> = {}, more: Partial<RunRecord> = {}) {
  const samples = Array.from({ length: RUN_MS / 200 + 1 }, (_, i) => i * 200).map((sentMs) => ({
    shard: 's1',
    sentMs,
    doneMs: sentMs,
    ok: sentMs <= 2_000 || sentMs >= upMs,
  }));
  const record: RunRecord = {
    ...{ command: '', cluster: '', machine: '', runMs: RUN_MS, limitMs: 10_000, interrupted: false },
    ...{ samples, checks: [], histories: [], findings: [], planned: [], skipped: [] },
    ...{ prefix: 'chaos/1/', active: { fromMs: 0, toMs: RUN_MS }, ...more },
    journal: { faults: [KILL], leaders: [], epochs: [], notes: [], crashes: [], stalls: [], ...journal },
  };
  const out = temporaryDirectory();
  writeReport(out, record, summarize(record));
  const terminal = renderSummary(record, summarize(record), out);
  const html = readFileSync(join(out, 'timeline.html'), 'utf8').replaceAll(/&(gt|#62);/g, '>');
  return { out, terminal, html, json: JSON.parse(readFileSync(join(out, 'events.json'), 'utf8')) };
}

it.each([
  ['caused no outage', 0, 'none', '0.0 s', true, 0],
  ['was survived before its heal', 4_000, '2.0 s (s1)', '0.0 s', true, 0],
  ['outlasted its heal', 7_400, '5.4 s (s1)', '2.4 s', true, 2_400],
  ['outlasted the limit', 19_200, '17.2 s (s1)', '14.2 s (over the limit)', true, 14_200],
  ['outlasted the run', Infinity, '> 28.0 s (s1)', '> 25.0 s (never recovered)', false, null],
])('gives the recovery time of a fault that %s', (_, upMs, outage, recovery, recovered, recoveredMs) => {
  const { terminal, html, json } = render(upMs);
  expect(/^ +kill:one.*/m.exec(terminal)![0].split(/ {2,}/).slice(0, 5)).toEqual([
    '',
    'kill:one',
    '1',
    outage,
    recovery,
  ]);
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
  expect(html).toContain('<td>kill:one</td><td>none</td><td>-</td>');
  expect(html).toContain('<td>kill: in term 6</td></tr>');
});

it('gives the results of the safety checks when a run fails for lack of progress', () => {
  const checks = [
    { name: 'bank', result: 'passed', reason: '' },
    { name: 'watch', result: 'not_run', reason: 'no operation was answered' },
  ] as const;
  const { terminal, html, json } = render(Infinity, { stalls: [{ atMs: 15_000, text: 's1 not served' }] }, { checks });
  for (const text of [terminal, html]) {
    expect(text).toContain('NO PROGRESS: ');
    expect(text).toContain('safety checks: 1 passed, 1 not run');
    expect(text).toMatch(/watch.*not run: no operation was answered/);
  }
  expect(json).toMatchObject({ exit_code: 3, safety_checks: checks, violations: [] });
});

it('draws the operations of a violation, gives the latency during its fault, and finds it again in the saved history', () => {
  let nowMs = 0;
  const recorder = new HistoryRecorder(() => nowMs);
  const key = 'chaos/1/plain/<k>';
  for (const [kind, value, revision, node, callMs, returnMs] of [
    ['put', 'old', 4, 'n1', 1_000, 1_005],
    ['put', 'new', 5, 'n2', 3_000, 3_250],
    ['get', 'old', 4, 'n1', 4_000, 4_020],
  ] as const) {
    nowMs = callMs;
    const id = recorder.invoke({ client: 'c', kind, key, ...(kind === 'put' && { value }) });
    nowMs = returnMs;
    recorder.ok(id, kind === 'put' ? { kind: 'stored', revision } : { kind: 'found', value, revision }, node);
  }
  const history = {
    prefix: 'chaos/1/plain/',
    limitMs: 10_000,
    operations: recorder.operations(),
    calls: [],
    isFinished: true,
  };
  const histories = [{ workload: PLAIN, history }];
  const judgement = judgeHistories(histories, { fromMs: 0, toMs: RUN_MS }, expect.fail);
  const { out, terminal, html, json } = render(0, {}, { histories, ...judgement });

  expect(
    terminal
      .slice(terminal.indexOf('violations\n'))
      .split('\n')
      .slice(1, 5)
      .map((line) => line.trim().replaceAll(/ +/g, ' ')),
  ).toEqual([
    'plain: key plain/<k>: revision 4 came after revision 5',
    '2.000 s to 5.000 s [kill:one] kill',
    '3.000 s to 3.250 s c via n2 put plain/<k> "new" → stored revision 5',
    '4.000 s to 4.020 s c via n1 get plain/<k> → found "old" revision 4',
  ]);
  expect(terminal).toMatch(/\nVIOLATION: [^\n]*$/);
  for (const part of ['<a href="#violation-1">', 'id="violation-1"', '>c via n1<', '>4.020 s<'])
    expect(html).toContain(part);
  expect(html).not.toContain('<k>');
  expect(json.faults).toMatchObject([{ operations: 2, errors: 0, p50_ms: 20, p99_ms: 250 }]);
  expect(readReport(out).histories).toEqual(histories);
});
