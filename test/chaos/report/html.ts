/** Renders `timeline.html`. Its content security policy forbids scripts and external resources. */

import { describeOutage, describeRecovery, seconds } from './durations.js';
import type { RunRecord } from './run-record.js';
import { checksHeadline, describeCheck } from './safety-checks.js';
import type { FaultStats } from './summary.js';
import { summarize } from './summary.js';
import { escapeHtml } from './svg.js';
import { renderTimeline } from './timeline.js';
import { VERDICT_TEXT, verdictOf } from './verdict.js';

const STYLE = `
body { font: 14px/1.45 system-ui, sans-serif; margin: 24px; color: #1b1f24; background: #fff; max-width: 1260px }
h1 { font-size: 20px; margin: 0 0 4px } h2 { font-size: 15px; margin: 24px 0 6px } code, pre { font-size: 12px }
.ok { color: #16703a } .interrupted { color: #8a6100 } .violation, .crash, .noProgress { color: #b3261e }
svg { width: 100%; height: auto } text { font: 11px system-ui, sans-serif; fill: #1b1f24 } .head { font-weight: 600 } .tick { fill: #6b7280 }
.grid { stroke: #e3e6ea } .epoch { stroke: #4b5563; stroke-width: 1.5 }
.faults { fill: #c2410c } .reshards { fill: #2563eb } .members { fill: #7c3aed } .recovery { fill: #f5b971 }
.served { fill: #7cc79a } .unserved { fill: #d64545 }
.answered { fill: #7cc79a } .failed { fill: #e0a030 } .unknown { fill: #d64545 } .slowest { fill: #8b98a9 }
.node0 { fill: #4c78a8 } .node1 { fill: #f58518 } .node2 { fill: #54a24b } .node3 { fill: #b279a2 } .node4 { fill: #9d755d }
.node5 { fill: #e45756 } .node6 { fill: #72b7b2 } .node7 { fill: #eeca3b } .node8 { fill: #79706e }
table { border-collapse: collapse } td, th { text-align: left; padding: 2px 14px 2px 0; vertical-align: top } th { color: #6b7280; font-weight: 500 }
pre { white-space: pre-wrap; background: #f5f6f8; padding: 8px 10px; margin: 4px 0 }
@media (prefers-color-scheme: dark) {
  body { background: #14171b; color: #e6e8eb } text { fill: #e6e8eb } .grid { stroke: #2a2f36 } pre { background: #1d2127 }
  .ok { color: #5fc48a } .violation, .crash, .noProgress { color: #ff8a80 } .epoch { stroke: #aab2bd }
}`;

export function renderHtml(record: RunRecord): string {
  const summary = summarize(record);
  const verdict = verdictOf(record);
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>Chaos: ${escapeHtml(verdict)}</title>
<style>${STYLE}</style>
<h1 class="${verdict}">${escapeHtml(VERDICT_TEXT[verdict])}</h1>
<p><b>${checksHeadline(record.checks)}</b></p>
<p>${escapeHtml(record.cluster)}; ${escapeHtml(record.machine)}; ${seconds(record.runMs)}<br>rerun: <code>${escapeHtml(record.command)}</code></p>
${renderTimeline(record, summary)}
${texts('Failures', [
  ...record.findings.map(({ workload, message }) => `${workload}: ${message}`),
  ...record.journal.crashes.map(({ atMs, text }) => `${seconds(atMs)}: ${text}`),
  ...record.journal.stalls.map(({ atMs, text }) => `${seconds(atMs)}: ${text}`),
])}
${table(
  'Safety checks',
  ['check', 'result'],
  record.checks.map((check) => [check.name, describeCheck(check)]),
)}
${texts('Skipped', record.skipped)}
${texts('Never ran', summary.neverRan)}
${faultTable(summary.faults, record.limitMs)}
${texts(
  'Notes',
  record.journal.notes.map(({ atMs, text }) => `${seconds(atMs)}: ${text}`),
)}
</html>
`;
}

function texts(title: string, lines: readonly string[]): string {
  if (lines.length === 0) return '';
  return `<h2>${escapeHtml(title)}</h2>\n${lines.map((text) => `<pre>${escapeHtml(text)}</pre>`).join('\n')}`;
}

function table(title: string, head: readonly string[], rows: readonly (readonly string[])[]): string {
  if (rows.length === 0) return '';
  const row = (tag: string, cells: readonly string[]): string =>
    `<tr>${cells.map((cell) => `<${tag}>${escapeHtml(cell)}</${tag}>`).join('')}</tr>`;
  return `<h2>${title}</h2><table>${[row('th', head), ...rows.map((cells) => row('td', cells))].join('\n')}</table>`;
}

const faultTable = (faults: readonly FaultStats[], limitMs: number): string =>
  table(
    'Faults',
    ['began', 'ended', 'nemesis', 'what', 'longest outage', 'recovery time', 'result'],
    faults.map(({ fault, gap, recovery }) => [
      seconds(fault.beganMs),
      fault.healedMs === null ? '-' : seconds(fault.healedMs),
      fault.nemesis,
      fault.what,
      describeOutage(gap),
      describeRecovery(recovery, limitMs),
      fault.healedMs === null ? 'unfinished' : fault.ended,
    ]),
  );
