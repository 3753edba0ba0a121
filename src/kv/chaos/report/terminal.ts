/** Renders the final summary for a terminal. It ends with the verdict, which is then the line above the prompt. */
import { join } from 'node:path';
import type { ShardAvailability } from '../monitor/availability.ts';
import { preciseSeconds, seconds } from './durations.ts';
import { outOfReach, REACH_TITLE } from './reach.ts';
import type { Finding, Outcome, RunRecord } from './run-record.ts';
import { checksHeadline } from './safety-checks.ts';
import type { Summary } from './summary.ts';
import {
  checkTable,
  failuresOf,
  faultsAround,
  headlineOf,
  nemesisTable,
  originOf,
  readable,
  type Table,
} from './tables.ts';
import { describeVerdict } from './verdict.ts';

const STRIP = 60;
const MAX_FINDINGS = 3;
const MAX_FAILURES = 8;
const MAX_TEXT = 100;
const ERRORS_NOTE =
  'Errors are expected, also just after a fault. Only a wrong answer or a late recovery fails the run.';

const percent = (share: number): string => `${(share * 100).toFixed(1)}%`;

/** @param out the report directory */
export function renderSummary(record: RunRecord, summary: Summary, out: string): string {
  const { shards, untested } = summary;
  return [
    ...section(`faults (all shards must be served within ${seconds(record.limitMs)} of the heal)`, [
      ...table(nemesisTable(summary, record.limitMs)),
      ERRORS_NOTE,
    ]),
    ...section(
      'availability by shard (█ full, ▄ partial, _ none, · no such shard)',
      table([
        ['shard', 'uptime', 'longest gap', `${seconds(record.runMs)} from left to right`],
        ...shards.map((each) => [each.shard, percent(each.share), seconds(each.longestGapMs), stripOf(each)]),
      ]),
    ),
    ...section(checksHeadline(record.checks), table(checkTable(record, summary))),
    ...problems(record),
    ...section(
      'not tested',
      untested.map(({ name, reason }) => `${name}: ${reason}`),
    ),
    ...reach(record),
    '',
    `tested: ${record.cluster}; ${record.machine}; ${seconds(record.runMs)}`,
    `rerun:  ${record.command}`,
    `report: ${join(out, 'timeline.html')}`,
    '',
    describeVerdict(record),
  ].join('\n');
}

/** Renders the result of `quorate chaos check`. */
export const renderRecheck = (outcome: Outcome): string =>
  [
    ...section(checksHeadline(outcome.checks), table(checkTable(outcome, { workloads: [] }))).slice(1),
    ...problems(outcome),
    ...reach(outcome),
    '',
    describeVerdict(outcome),
  ].join('\n');

/** A run that has failed is usually cut short, so its reach would only distract from the failure. */
const reach = (outcome: Outcome): string[] =>
  section(
    REACH_TITLE.toLowerCase(),
    outcome.findings.length + failuresOf(outcome).length > 0
      ? []
      : outOfReach(outcome).map(({ name, reason }) => `${name}: ${reason}`),
  );

const firstOf = <T>(items: readonly T[], count: number, render: (item: T) => string[]): string[] => [
  ...items.slice(0, count).flatMap(render),
  ...(items.length > count ? [`… and ${items.length - count} more`] : []),
];

const problems = (outcome: Outcome): string[] => [
  ...section(
    'violations',
    firstOf(outcome.findings, MAX_FINDINGS, (finding) => findingLines(finding, outcome)),
  ),
  ...section(
    'failures',
    firstOf(failuresOf(outcome), MAX_FAILURES, (text) => text.split('\n')),
  ),
];

/** Lists the operations of a violation and the faults around them, in the order in which they began. */
function findingLines(finding: Finding, outcome: Outcome): string[] {
  const row = (fromMs: number, toMs: number | null, who: string, what: string) => ({
    fromMs,
    cells: [`  ${preciseSeconds(fromMs)} to ${toMs === null ? '?' : preciseSeconds(toMs)}`, who, what],
  });
  const text = (each: string): string => readable(each, outcome, MAX_TEXT);
  const rows = [
    ...finding.operations.map((each) =>
      row(each.callMs, each.returnMs, originOf(each), `${text(each.request)} → ${text(each.response)}`),
    ),
    ...faultsAround(finding, outcome).map(({ beganMs, healedMs, nemesis, what }) =>
      row(beganMs, healedMs, `[${nemesis}]`, what),
    ),
  ];
  return [headlineOf(finding, outcome), ...table(rows.sort((a, b) => a.fromMs - b.fromMs).map(({ cells }) => cells))];
}

const section = (title: string, lines: readonly string[]): string[] =>
  lines.length === 0 ? [] : ['', title, ...lines.map((line) => `  ${line}`)];

/** Downsamples per-second availability to at most `STRIP` characters. */
function stripOf({ seconds: all }: Pick<ShardAvailability, 'seconds'>): string {
  const cells = Math.min(STRIP, all.length);
  return Array.from({ length: cells }, (_, i) => {
    const part = all.slice(Math.floor((i * all.length) / cells), Math.floor(((i + 1) * all.length) / cells));
    const probed = part.filter((each) => each !== null);
    if (probed.length === 0) return '·';
    const served = probed.filter((each) => each).length;
    return served === probed.length ? '█' : served === 0 ? '_' : '▄';
  }).join('');
}

function table(rows: Table): string[] {
  const widths = (rows[0] ?? []).map((_, i) => Math.max(...rows.map((row) => row[i]!.length)));
  return rows.map((row) =>
    row
      .map((cell, i) => cell.padEnd(widths[i]!))
      .join('  ')
      .trimEnd(),
  );
}
