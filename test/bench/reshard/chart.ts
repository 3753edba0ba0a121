/** Draws a timeline as an SVG chart of client latency. The scale is logarithmic, so that one spike hides nothing. */
import { figure, seconds, times } from '../support/output.ts';
import { MARGIN, svgPage, text, WIDTH } from '../support/svg.ts';
import type { Phase, Timeline } from './timeline.ts';

const PLOT = { left: 84, right: WIDTH - MARGIN, top: 172, bottom: 412 };
const MAX_POINTS = 240;
const MAX_TIME_TICKS = 10;
const TIME_STEPS_S = [5, 10, 20, 30, 60, 120, 300, 600, 1_200, 3_600];
const SERIES = [
  { name: 'slowest', share: 1 },
  { name: 'p99', share: 0.99 },
  { name: 'median', share: 0.5 },
] as const;

/** These colors have enough contrast on both backgrounds. */
const STYLE = `
.slowest, .p99, .median, .pointer { fill: none; stroke-linejoin: round }
.slowest { stroke: #8c959f; stroke-opacity: 0.7 } .pointer { stroke: #f08c3a }
.p99 { stroke: #2f81f7; stroke-width: 2 } .median { stroke: #1b9e8a; stroke-width: 1.5 }
.change { fill: #f08c3a; fill-opacity: 0.3 } .cleanup { fill: #f08c3a; fill-opacity: 0.11 }`;

type Scale = (value: number) => number;

const rounded = (pixels: number): number => Math.round(pixels * 10) / 10;
const band = (x: number, y: number, width: number, height: number, style: string): string =>
  `<rect x="${x}" y="${y}" width="${rounded(width)}" height="${height}" class="${style}"/>`;

/** Groups the latencies by when their requests were due, and sorts each group. Omits empty and partial groups. */
function groupsOf({ durationMs, samples }: Timeline, stepMs: number) {
  const groups = Array.from({ length: Math.floor(durationMs / stepMs) }, (): number[] => []);
  for (const [dueMs, latencyMs] of samples) groups[Math.floor(dueMs / stepMs)]?.push(latencyMs);
  return groups
    .map((group, i) => ({ atMs: (i + 0.5) * stepMs, sorted: group.sort((a, b) => a - b) }))
    .filter(({ sorted }) => sorted.length > 0);
}

/** A phase can be far narrower than its label, so the labels have equal columns and a line to their phase. */
function drawPhases(phases: readonly Phase[], xOf: Scale): string[] {
  const { left, right, top, bottom } = PLOT;
  return phases.flatMap(({ title, startMs, doneMs, endMs, p99Ms, beforeP99Ms, afterP99Ms }, i) => {
    const labelX = rounded(left + ((i + 0.5) * (right - left)) / phases.length);
    const doneX = Math.max(xOf(doneMs), xOf(startMs) + 2);
    const endX = Math.max(doneX, xOf(endMs));
    return [
      band(xOf(startMs), top, doneX - xOf(startMs), bottom - top, 'change'),
      band(doneX, top, endX - doneX, bottom - top, 'cleanup'),
      text(labelX, top - 74, `${title} in ${seconds(doneMs - startMs)}`, 'strong middle'),
      text(labelX, top - 56, `p99 ${figure(p99Ms)} ms; against that at rest:`, 'note middle'),
      text(labelX, top - 40, `${times(p99Ms / beforeP99Ms)} before, ${times(p99Ms / afterP99Ms)} after`, 'note middle'),
      `<path d="M${labelX} ${top - 29}L${rounded((xOf(startMs) + endX) / 2)} ${top}M${xOf(startMs)} ${top}H${endX}" class="pointer"/>`,
    ];
  });
}

function drawTimeAxis(durationMs: number, xOf: Scale): string[] {
  const stepS = TIME_STEPS_S.find((step) => step * 1000 * MAX_TIME_TICKS >= durationMs) ?? TIME_STEPS_S.at(-1)!;
  return Array.from({ length: Math.floor(durationMs / 1000 / stepS) + 1 }, (_, i) => i * stepS).map((atS) =>
    text(xOf(atS * 1000), PLOT.bottom + 16, stepS < 60 ? `${atS} s` : `${atS / 60} min`, 'note middle'),
  );
}

function drawLegend(y: number, stepMs: number): string[] {
  const xOf = (column: number): number => PLOT.left + 96 * column;
  const lines = SERIES.map(({ name }, i) => `<path d="M${xOf(i)} ${y}h16" class="${name}"/>`);
  const bands = ['change', 'cleanup'];
  return [
    ...lines,
    ...bands.map((name, i) => band(xOf(lines.length + i), y - 8, 16, 16, name)),
    ...[...SERIES.map(({ name }) => name), ...bands].map((name, i) => text(xOf(i) + 22, y, name, 'note')),
    text(PLOT.right, y, `Each point covers ${seconds(stepMs)}.`, 'note end'),
  ];
}

export function chart(subtitle: string, timeline: Timeline): string {
  const { left, right, top, bottom } = PLOT;
  const { durationMs, phases } = timeline;
  const stepMs = 1000 * Math.ceil(durationMs / 1000 / MAX_POINTS);
  const groups = groupsOf(timeline, stepMs);
  const percentiles = (share: number) => groups.map(({ sorted }) => sorted[Math.ceil(share * sorted.length) - 1]!);
  const lowest = Math.floor(Math.log10(Math.min(...percentiles(0.5))));
  const highest = Math.floor(Math.log10(Math.max(...percentiles(1)))) + 1;
  const xOf: Scale = (timeMs) => rounded(left + ((right - left) * timeMs) / durationMs);
  const yOf: Scale = (latencyMs) =>
    rounded(bottom - ((bottom - top) * (Math.log10(latencyMs) - lowest)) / (highest - lowest));
  const ticksMs = Array.from({ length: highest - lowest + 1 }, (_, i) => 10 ** (lowest + i));
  return svgPage({ title: 'Client latency while the cluster changes', subtitle, height: bottom + 76, style: STYLE }, [
    ...ticksMs.flatMap((tickMs) => [
      `<path d="M${left} ${yOf(tickMs)}H${right}" class="grid"/>`,
      text(left - 8, yOf(tickMs), tickMs < 1000 ? `${figure(tickMs)} ms` : seconds(tickMs), 'note end'),
    ]),
    ...drawTimeAxis(durationMs, xOf),
    ...drawPhases(phases, xOf),
    ...SERIES.map(({ name, share }) => {
      const points = percentiles(share).map((latencyMs, i) => `${xOf(groups[i]!.atMs)},${yOf(latencyMs)}`);
      return `<polyline points="${points.join(' ')}" class="${name}"/>`;
    }),
    ...drawLegend(bottom + 48, stepMs),
  ]);
}
