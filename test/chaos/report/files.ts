/** Writes the report directory: timeline, histories, events and node logs. */
import { copyFileSync, existsSync, mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeHistory } from '../../../src/kv/chaos/checker/history-file.js';
import type { LocalCluster } from '../../e2e/support/local-cluster.js';
import type { NamedRun } from '../chaos-run.js';
import { EXIT } from '../exit-codes.js';
import { lengthOf } from '../monitor/availability.js';
import { WORKLOADS } from '../workloads/registry.js';
import { renderHtml } from './html.js';
import type { RunRecord } from './run-record.js';
import { type FaultStats, summarize } from './summary.js';
import { verdictOf } from './verdict.js';

const jsonLines = (rows: readonly object[]): string => rows.map((row) => `${JSON.stringify(row)}\n`).join('');

/** Also rounds the times to whole milliseconds. */
const snakeCaseKeys = (event: object): object =>
  Object.fromEntries(
    Object.entries(event).map(([key, value]) =>
      key.endsWith('Ms') ? [key.replace(/Ms$/, '_ms'), value === null ? null : Math.round(value)] : [key, value],
    ),
  );

const faultFields = ({ fault, gap, recovery }: FaultStats): object => ({
  ...fault,
  outageMs: lengthOf(gap),
  recovered: recovery?.isComplete ?? null,
  recoveredMs: recovery?.isComplete ? recovery.durationMs : null,
});

/** Renders `events.json`, whose time fields end in `_ms`. */
function renderEvents(record: RunRecord): string {
  const sections = ['leaders', 'epochs', 'notes', 'crashes', 'stalls'] as const;
  const events = {
    exit_code: EXIT[verdictOf(record)],
    safety_checks: record.checks,
    violations: record.findings,
    faults: summarize(record).faults.map(faultFields).map(snakeCaseKeys),
    ...Object.fromEntries(sections.map((name) => [name, record.journal[name].map(snakeCaseKeys)])),
  };
  return `${JSON.stringify(events, null, 1)}\n`;
}

/** Returns labeled paths for the terminal summary. */
export function writeFiles(out: string, record: RunRecord, runs: readonly NamedRun[]): readonly string[] {
  mkdirSync(out, { recursive: true });
  const timeline = join(out, 'timeline.html');
  writeFileSync(timeline, renderHtml(record));
  for (const { name, run } of runs) {
    const lines = run.calls === undefined ? writeHistory(run.history.operations()) : jsonLines(run.calls);
    writeFileSync(join(out, `history-${name}.jsonl`), lines);
    const extra = run.extraLines?.();
    if (extra !== undefined) writeFileSync(join(out, `history-${name}-scans.jsonl`), jsonLines(extra));
  }
  writeFileSync(join(out, 'events.json'), renderEvents(record));
  return [`timeline: ${timeline}`, `histories: ${join(out, 'history-*.jsonl')}`];
}

const LOG_OF_NODE = /^n\d+\.log$/;

const logsIn = (directory: string): readonly string[] =>
  existsSync(directory) ? readdirSync(directory).filter((name) => LOG_OF_NODE.test(name)) : [];

/** Copies the node logs, including those of removed nodes. */
export function keepLogs(out: string, cluster: LocalCluster): void {
  mkdirSync(out, { recursive: true });
  for (const name of logsIn(cluster.dir)) {
    if (statSync(join(cluster.dir, name)).size > 0) copyFileSync(join(cluster.dir, name), join(out, name));
  }
}

/** Deletes the previous report so that its files cannot be mistaken for this run's. */
export function removePreviousReport(out: string): void {
  // The previous run may have used other workloads.
  const histories = WORKLOADS.flatMap(({ name }) => [`history-${name}.jsonl`, `history-${name}-scans.jsonl`]);
  const names = ['timeline.html', 'events.json', ...histories, ...logsIn(out)];
  for (const name of names) rmSync(join(out, name), { force: true });
}
