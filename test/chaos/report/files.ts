/** Writes the report directory: timeline, histories, events and node logs. */
import { copyFileSync, existsSync, mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeHistory } from '../../checker/history-file.js';
import type { LocalCluster } from '../../e2e/support/local-cluster.js';
import type { NamedRun } from '../chaos-run.js';
import { WORKLOADS } from '../workloads/registry.js';
import { renderHtml } from './html.js';
import type { RunRecord } from './run-record.js';

const jsonLines = (rows: readonly object[]): string => rows.map((row) => `${JSON.stringify(row)}\n`).join('');

const snakeCaseKeys = (event: object): object =>
  Object.fromEntries(Object.entries(event).map(([key, value]) => [key.replace(/Ms$/, '_ms'), value]));

/** Renders `events.json`, whose time fields end in `_ms`. */
function renderEvents(journal: RunRecord['journal']): string {
  const sections = ['faults', 'leaders', 'epochs', 'notes', 'crashes', 'stalls'] as const;
  const events = Object.fromEntries(sections.map((name) => [name, journal[name].map(snakeCaseKeys)]));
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
  writeFileSync(join(out, 'events.json'), renderEvents(record.journal));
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
