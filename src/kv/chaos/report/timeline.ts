/** Draws violations, faults, availability, leaders, epochs and operations on one time axis as an SVG with tooltips. */

import { largest } from '../monitor/availability.ts';
import { familyOf } from '../monitor/journal.ts';
import { describeOutage, describeRecovery, seconds } from './durations.ts';
import type { RunRecord } from './run-record.ts';
import type { Summary } from './summary.ts';
import { label, line, rect } from './svg.ts';
import { headlineOf } from './tables.ts';
import type { Timing } from './timings.ts';

const LEFT = 120;
const WIDTH = 1_080;
const ROW = 18;
const GAP = 18;
const OPERATIONS_HEIGHT = 80;

type X = (atMs: number) => number;
interface Band {
  readonly svg: readonly string[];
  readonly height: number;
}

export function renderTimeline(record: RunRecord, summary: Summary): string {
  const x: X = (atMs) => LEFT + (Math.min(atMs, record.runMs) / record.runMs) * WIDTH;
  const bands = [faultBand, serviceBand, leaderBand, epochBand, operationBand];
  let y = record.findings.length > 0 ? 30 + GAP : 30;
  const svg: string[] = [];
  for (const band of bands) {
    const drawn = band(record, summary, x, y);
    svg.push(drawn.svg.join('\n'));
    y += drawn.height + GAP;
  }
  const grid = axis(record.runMs, x, y);
  return `<svg viewBox="0 0 ${LEFT + WIDTH + 20} ${y}" role="img" aria-label="timeline">${[...grid, ...svg, ...violationMarks(record, x, y)].join('\n')}</svg>`;
}

function axis(runMs: number, x: X, bottom: number): string[] {
  const stepsSeconds = [1, 2, 5, 10, 30, 60, 120, 300, 600, 1_800, 3_600];
  const stepSeconds = stepsSeconds.find((step) => runMs / 1000 / step <= 16) ?? 7_200;
  const marks: string[] = [];
  for (let atSeconds = 0; atSeconds * 1000 <= runMs; atSeconds += stepSeconds) {
    marks.push(
      line(x(atSeconds * 1000), 16, x(atSeconds * 1000), bottom, 'grid'),
      label(x(atSeconds * 1000) + 2, 12, `${atSeconds} s`, 'tick'),
    );
  }
  return marks;
}

/** A line through all bands for each violation, with a number that links to it. */
function violationMarks(record: RunRecord, x: X, bottom: number): string[] {
  let free = 0;
  const marks = record.findings.map((finding, i) => {
    const at = x(finding.atMs ?? record.runMs);
    const mark = line(at, 24, at, bottom, 'mark', headlineOf(finding, record));
    // Violations come in bursts, and the first number of a burst leads to the others.
    if (at < free) return mark;
    free = at + 20;
    const badge = rect({ x: at - 9, y: 22, width: 18, height: 16 }, 'culprit', headlineOf(finding, record));
    return `${mark}<a href="#violation-${i + 1}">${badge}${label(at, 34, String(i + 1), 'number middle')}</a>`;
  });
  // In reverse, so that no later line crosses out a number.
  return marks.length === 0 ? [] : [label(0, 34, 'violations', 'head'), ...marks.reverse()];
}

/** One row per family of nemeses, showing each fault and its recovery time. */
function faultBand({ journal, runMs, limitMs }: RunRecord, summary: Summary, x: X, top: number): Band {
  const rows = [...new Set(journal.faults.map(({ nemesis }) => familyOf(nemesis)))].sort();
  const svg = [label(0, top + 10, 'faults', 'head')];
  svg.push(...rows.map((row, i) => label(0, top + (i + 1) * ROW + 12, row)));
  for (const { fault, gap, recovery } of summary.faults) {
    const y = top + (rows.indexOf(familyOf(fault.nemesis)) + 1) * ROW;
    const healedMs = fault.healedMs ?? runMs;
    const ending =
      recovery === null ? fault.ended || 'unfinished' : `recovery time ${describeRecovery(recovery, limitMs)}`;
    const title = `${fault.nemesis}, ${fault.what}: ${seconds(fault.beganMs)} to ${seconds(healedMs)}; ${ending}; longest outage: ${describeOutage(gap)}`;
    svg.push(
      rect({ x: x(fault.beganMs), y, width: x(healedMs) - x(fault.beganMs), height: ROW - 4 }, fault.track, title),
    );
    const recoveredMs = healedMs + (recovery?.durationMs ?? 0);
    if (recoveredMs > healedMs)
      svg.push(
        rect({ x: x(healedMs), y: y + 4, width: x(recoveredMs) - x(healedMs), height: ROW - 12 }, 'recovery', title),
      );
  }
  return { svg, height: (rows.length + 1) * ROW };
}

function serviceBand(_record: RunRecord, { shards }: Summary, x: X, top: number): Band {
  const svg = [label(0, top + 10, 'service', 'head')];
  shards.forEach(({ shard, share, seconds: cells }, i) => {
    const y = top + (i + 1) * ROW;
    svg.push(label(0, y + 12, `${shard}  ${(share * 100).toFixed(1)}%`));
    for (const [from, to, served] of runsOf(cells)) {
      if (served === null) continue;
      const box = { x: x(from * 1000), y, width: x(to * 1000) - x(from * 1000), height: ROW - 4 };
      svg.push(
        rect(box, served ? 'served' : 'unserved', `${shard} ${served ? 'served' : 'not served'}: ${from} s to ${to} s`),
      );
    }
  });
  return { svg, height: (shards.length + 1) * ROW };
}

/** Run-length encodes cells as `[from, to, value]`. */
function runsOf<T>(cells: readonly T[]): [number, number, T][] {
  const runs: [number, number, T][] = [];
  cells.forEach((value, i) => {
    const last = runs.at(-1);
    if (last !== undefined && last[2] === value) last[1] = i + 1;
    else runs.push([i, i + 1, value]);
  });
  return runs;
}

function leaderBand({ journal, runMs }: RunRecord, _summary: Summary, x: X, top: number): Band {
  const groups = [...new Set(journal.leaders.map(({ group }) => group))].sort();
  const nodes = [...new Set(journal.leaders.flatMap(({ leader }) => (leader === null ? [] : [leader])))].sort();
  const svg = [label(0, top + 10, 'leaders', 'head')];
  nodes.forEach((node, i) => {
    svg.push(
      rect({ x: LEFT + i * 60, y: top + 2, width: 10, height: 10 }, `node${i % 9}`),
      label(LEFT + i * 60 + 14, top + 11, node),
    );
  });
  groups.forEach((group, i) => {
    const y = top + (i + 1) * ROW;
    const own = journal.leaders.filter((each) => each.group === group);
    svg.push(label(0, y + 12, group));
    own.forEach(({ atMs, leader, term }, n) => {
      if (leader === null) return;
      const endMs = own[n + 1]?.atMs ?? runMs;
      const box = { x: x(atMs), y, width: x(endMs) - x(atMs), height: ROW - 4 };
      svg.push(
        rect(box, `node${nodes.indexOf(leader) % 9}`, `${group}: ${leader} in term ${term} from ${seconds(atMs)}`),
      );
    });
  });
  return { svg, height: (groups.length + 1) * ROW };
}

function epochBand({ journal }: RunRecord, _summary: Summary, x: X, top: number): Band {
  const svg = [label(0, top + 12, 'epochs', 'head')];
  let free = 0;
  for (const { atMs, epoch, shards } of journal.epochs) {
    svg.push(
      line(x(atMs), top, x(atMs), top + ROW / 2, 'epoch', `epoch ${epoch} at ${seconds(atMs)}: ${shards.join(', ')}`),
    );
    if (x(atMs) < free) continue;
    svg.push(label(x(atMs), top + ROW + 2, String(epoch), 'tick middle'));
    free = x(atMs) + 34;
  }
  return { svg, height: ROW };
}

/** Stacked outcome counts per second, with the maximum latency below. */
function operationBand({ runMs }: RunRecord, { workloads }: Summary, x: X, top: number): Band {
  const counts = countBySecond(
    workloads.flatMap(({ timings }) => timings),
    runMs,
  );
  const totals = counts.map(({ succeeded, failed, unknown }) => succeeded + failed + unknown);
  const max = largest(totals, 1);
  const slowestMs = largest(
    counts.map((each) => each.slowestMs),
    1,
  );
  const svg = [label(0, top + 10, 'operations', 'head'), label(0, top + 26, `up to ${max}/s`)];
  const bottom = top + OPERATIONS_HEIGHT;
  svg.push(label(0, bottom + 24, 'max latency'), label(0, bottom + 38, `up to ${seconds(slowestMs)}`));
  counts.forEach((each, second) => {
    const [left, width] = [x(second * 1000), x((second + 1) * 1000) - x(second * 1000) - 0.3];
    const title = `second ${second}: ${each.succeeded} succeeded, ${each.failed} failed, ${each.unknown} unknown; slowest ${seconds(each.slowestMs)}`;
    let y = bottom;
    for (const kind of ['succeeded', 'failed', 'unknown'] as const) {
      const height = (each[kind] / max) * OPERATIONS_HEIGHT;
      if (height === 0) continue;
      y -= height;
      svg.push(rect({ x: left, y, width, height }, kind, title));
    }
    const height = (each.slowestMs / slowestMs) * 34;
    if (height > 0) svg.push(rect({ x: left, y: bottom + 44 - height, width, height }, 'slowest', title));
  });
  return { svg, height: OPERATIONS_HEIGHT + 44 };
}

interface SecondCounts {
  succeeded: number;
  failed: number;
  unknown: number;
  slowestMs: number;
}

/** Buckets operations by return time, or by call time if they never returned. */
function countBySecond(operations: readonly Timing[], runMs: number): SecondCounts[] {
  const counts = Array.from({ length: Math.ceil(runMs / 1000) }, () => ({
    succeeded: 0,
    failed: 0,
    unknown: 0,
    slowestMs: 0,
  }));
  for (const { outcome, callMs: call, returnMs: end } of operations) {
    const second = counts[Math.floor((end ?? call) / 1000)];
    if (second === undefined) continue;
    second[outcome]++;
    if (end !== null) second.slowestMs = Math.max(second.slowestMs, end - call);
  }
  return counts;
}
