/** Renders `timeline.html`. Its content security policy forbids scripts and external resources. */
import { describeOutage, describeRecovery, seconds } from './durations.ts';
import { outOfReach, REACH_TITLE } from './reach.ts';
import type { Finding, RunRecord, Untested } from './run-record.ts';
import { checksHeadline } from './safety-checks.ts';
import type { Summary } from './summary.ts';
import { escapeHtml } from './svg.ts';
import { checkTable, failuresOf, headlineOf, LATENCY_HEAD, latencyCells, nemesisTable, type Table } from './tables.ts';
import { renderTimeline } from './timeline.ts';
import { describeVerdict, verdictOf } from './verdict.ts';
import { renderViolation } from './violation-chart.ts';

const STYLE = `
body { font: 14px/1.45 system-ui, sans-serif; margin: 24px; color: #1b1f24; background: #fff; max-width: 1260px }
h1 { font-size: 20px; margin: 0 0 4px } h2 { font-size: 17px; margin: 28px 0 6px } h3 { font-size: 14px; margin: 20px 0 4px }
code, pre { font-size: 12px } .hint, summary, th { color: #5b6470 }
.ok { color: #16703a } .interrupted, .inconclusive { color: #8a6100 } .violation, .crash, .noProgress { color: #b3261e }
svg { width: 100%; height: auto } text { font: 11px system-ui, sans-serif; fill: #1b1f24 } .head { font-weight: 600 } .tick { fill: #6b7280 }
.middle { text-anchor: middle } .code { font-family: ui-monospace, monospace } .number { fill: #fff; font-weight: 600 }
.grid { stroke: #e3e6ea } .epoch { stroke: #4b5563; stroke-width: 1.5 } .mark { stroke: #d1242f; stroke-width: 1.5 }
.faults { fill: #c2410c } .reshards { fill: #2563eb } .members { fill: #7c3aed } .recovery { fill: #f5b971 } .faint { opacity: 0.45 }
.served, .succeeded { fill: #7cc79a } .failed { fill: #e0a030 } .unserved, .unknown { fill: #d64545 } .slowest, .open { fill: #8b98a9 }
.operation { fill: #2f9e62 } .culprit { fill: #d1242f }
.node0 { fill: #4c78a8 } .node1 { fill: #f58518 } .node2 { fill: #54a24b } .node3 { fill: #b279a2 } .node4 { fill: #9d755d }
.node5 { fill: #e45756 } .node6 { fill: #72b7b2 } .node7 { fill: #eeca3b } .node8 { fill: #79706e }
table { border-collapse: collapse } td, th { text-align: left; padding: 2px 14px 2px 0; vertical-align: top } th { font-weight: 500 }
td { white-space: nowrap } td:last-child { white-space: normal }
pre { white-space: pre-wrap; overflow-wrap: anywhere; background: #f5f6f8; padding: 8px 10px; margin: 4px 0 }
@media (prefers-color-scheme: dark) {
  body { background: #14171b; color: #e6e8eb } text { fill: #e6e8eb } .grid { stroke: #2a2f36 } pre { background: #1d2127 }
  .hint, summary, th { color: #aab2bd } .tick { fill: #aab2bd } .interrupted, .inconclusive { color: #e3b341 }
  .ok { color: #5fc48a } .violation, .crash, .noProgress { color: #ff8a80 } .epoch { stroke: #aab2bd }
}`;

const HINTS = {
  violations:
    'Each bar runs from a request to its response, and the axis shows only the order of these events. The red bar ' +
    'contradicts the others. A grey bar got no response. The pale bars are the faults at that time.',
  timeline: 'Point at a bar for details. A pale bar after a fault is the time until every shard served again.',
  latency:
    'Latencies are those of the successful operations that were sent between the start of a fault and the recovery from it.',
};

const untested = ({ name, reason }: Untested): string => `<p><b>${escapeHtml(name)}</b>: ${escapeHtml(reason)}</p>`;

export function renderHtml(record: RunRecord, summary: Summary): string {
  const verdict = describeVerdict(record);
  const { notes } = record.journal;
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>quorate chaos: ${escapeHtml(verdict.split(':')[0]!)}</title>
<style>${STYLE}</style>
<h1 class="${verdictOf(record)}">${escapeHtml(verdict)}</h1>
<p><b>${checksHeadline(record.checks)}</b></p>
<p>${escapeHtml(record.cluster)}; ${escapeHtml(record.machine)}; ${seconds(record.runMs)}<br>rerun: <code>${escapeHtml(record.command)}</code></p>
${section('Failures', failuresOf(record).map(preformatted))}
${section('Timeline', [renderTimeline(record, summary)], HINTS.timeline)}
${section(
  'Violations',
  record.findings.map((finding, i) => violation(finding, i + 1, record)),
  HINTS.violations,
)}
${section('Safety checks', [table(checkTable(record, summary))])}
${section('Not tested', summary.untested.map(untested))}
${section(REACH_TITLE, outOfReach(record).map(untested))}
${section('Faults by kind', [table(nemesisTable(summary, record.limitMs))], HINTS.latency)}
${section('All faults', summary.faults.length === 0 ? [] : [table(faultTable(summary, record.limitMs))])}
${section(
  'Notes',
  notes.map(({ atMs, text }) => preformatted(`${seconds(atMs)}: ${text}`)),
)}
</html>
`;
}

const preformatted = (text: string): string => `<pre>${escapeHtml(text)}</pre>`;

const section = (title: string, parts: readonly string[], hint = ''): string =>
  parts.length === 0 ? '' : [`<h2>${title}</h2>`, hint && `<p class="hint">${hint}</p>`, ...parts].join('\n');

function violation(finding: Finding, number: number, record: RunRecord): string {
  const { message, atMs } = finding;
  const title = `${number}. ${headlineOf(finding, record)}${atMs === null ? '' : ` (at ${seconds(atMs)})`}`;
  const details = `<details><summary>The checker's full report</summary>${preformatted(message)}</details>`;
  return `<h3 id="violation-${number}" class="violation">${escapeHtml(title)}</h3>
${renderViolation(finding, record)}${message.includes('\n') ? details : ''}`;
}

function table(rows: Table): string {
  const row = (cells: readonly string[], i: number): string => {
    const tag = i === 0 ? 'th' : 'td';
    return `<tr>${cells.map((cell) => `<${tag}>${escapeHtml(cell)}</${tag}>`).join('')}</tr>`;
  };
  return `<table>${rows.map(row).join('\n')}</table>`;
}

const faultTable = ({ faults }: Summary, limitMs: number): Table => [
  ['began', 'ended', 'fault', 'longest outage', 'recovery time', ...LATENCY_HEAD, 'what'],
  ...faults.map(({ fault: { beganMs, healedMs, nemesis, what, ended }, gap, recovery, latency }) => [
    ...[seconds(beganMs), healedMs === null ? 'unfinished' : seconds(healedMs), nemesis],
    ...[describeOutage(gap), describeRecovery(recovery, limitMs), ...latencyCells(latency)],
    ended === '' ? what : `${what}: ${ended}`,
  ]),
];
