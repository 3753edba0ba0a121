/** Renders the final summary for a 100-column terminal. */
import type { ShardAvailability } from '../monitor/availability.js';
import { describeOutage, describeRecovery, seconds } from './durations.js';
import type { RunRecord } from './run-record.js';
import { checksHeadline, describeCheck } from './safety-checks.js';
import { summarize } from './summary.js';
import { VERDICT_TEXT, verdictOf } from './verdict.js';

const STRIP = 60;
const MAX_LINES = 8;

const percent = (share: number): string => `${(share * 100).toFixed(1)}%`;

export function renderSummary(record: RunRecord, files: readonly string[]): string {
  const { operations, shards, nemeses, neverRan } = summarize(record);
  const total = operations.reduce((sum, { answered, failed, unknown }) => sum + answered + failed + unknown, 0);
  return [
    '',
    VERDICT_TEXT[verdictOf(record)],
    checksHeadline(record.checks),
    `${record.cluster}; ${record.machine}; ${seconds(record.runMs)}`,
    `rerun: ${record.command}`,
    ...section('failures', [
      ...record.findings.map(({ workload, message }) => `${workload}: ${message}`),
      ...record.journal.crashes.map(({ text }) => text),
      ...record.journal.stalls.map(({ text }) => text),
    ]),
    ...section('skipped', record.skipped),
    '',
    ...table(
      ['safety check', 'result'],
      record.checks.map((check) => [check.name, describeCheck(check)]),
    ),
    '',
    `operations: ${total}`,
    ...table(
      ['workload', 'answered', 'failed', 'unknown', 'slowest'],
      operations.map((each) => [
        each.name,
        String(each.answered),
        String(each.failed),
        String(each.unknown),
        seconds(each.slowestMs),
      ]),
    ),
    '',
    'availability by shard (█ full, ▄ partial, _ none, · no such shard)',
    ...table(
      ['shard', 'uptime', 'longest gap', `${seconds(record.runMs)} from left to right`],
      shards.map((each) => [each.shard, percent(each.share), seconds(each.longestGapMs), stripOf(each)]),
    ),
    '',
    `faults (all shards must be served within ${seconds(record.limitMs)} of the heal)`,
    ...table(
      ['nemesis', 'times', 'longest outage', 'recovery time'],
      nemeses
        .map((each) => [
          each.nemesis,
          String(each.times),
          describeOutage(each.longestGap),
          describeRecovery(each.slowestRecovery, record.limitMs),
        ])
        .concat(neverRan.map((name) => [name, 'never ran', '-', '-'])),
    ),
    '',
    ...files,
    '',
  ].join('\n');
}

function section(title: string, lines: readonly string[]): string[] {
  if (lines.length === 0) return [];
  const more = lines.length > MAX_LINES ? [`  … ${lines.length - MAX_LINES} more in the timeline`] : [];
  return ['', `${title}:`, ...lines.slice(0, MAX_LINES).map((line) => `  ${line.replaceAll('\n', '\n    ')}`), ...more];
}

/** Downsamples per-second availability to at most `width` characters. */
function stripOf({ seconds: all }: Pick<ShardAvailability, 'seconds'>, width = STRIP): string {
  const cells = Math.min(width, all.length);
  return Array.from({ length: cells }, (_, i) => {
    const part = all.slice(Math.floor((i * all.length) / cells), Math.floor(((i + 1) * all.length) / cells));
    const probed = part.filter((each) => each !== null);
    if (probed.length === 0) return '·';
    const served = probed.filter((each) => each).length;
    return served === probed.length ? '█' : served === 0 ? '_' : '▄';
  }).join('');
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string[] {
  if (rows.length === 0) return ['  none'];
  const widths = head.map((title, i) => Math.max(title.length, ...rows.map((row) => row[i]!.length)));
  return [head, ...rows].map((row) => `  ${row.map((cell, i) => cell.padEnd(widths[i]!)).join('  ')}`.trimEnd());
}
