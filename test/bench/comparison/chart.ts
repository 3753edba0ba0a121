/** Draws the ratios as an SVG bar chart. The scale is logarithmic, so that a loss is as long as an equal gain. */
import { times } from '../support/output.ts';
import { MARGIN, svgPage, text, WIDTH } from '../support/svg.ts';
import { judge, type Row, sectionsOf, type Verdict } from './report.ts';

const PLOT = { center: 560, halfWidth: 200, top: 104 };
const ROW_HEIGHT = 26;
const LEGEND: readonly Verdict[] = ['better', 'worse', 'unclear'];

/** Blue and orange stay distinct with color blindness. */
const STYLE = `
.better { fill: #4c94e8 } .worse { fill: #f08c3a } .unclear { fill: #a5aeb8 } .invalid { fill: none }
@media (prefers-color-scheme: dark) { .unclear { fill: #656c76 } }`;

type Scale = (ratio: number) => number;

const bar = (x: number, y: number, width: number, style: Verdict): string =>
  `<rect x="${x}" y="${y - 8}" width="${width}" height="16" rx="2" class="${style}"/>`;

function drawRow(row: Row, y: number, xOf: Scale): string[] {
  const { median, min, max, verdict } = judge(row)!;
  return [
    text(MARGIN, y, row.name),
    bar(Math.min(xOf(1), xOf(median)), y, Math.abs(xOf(median) - xOf(1)), verdict),
    `<path d="M${xOf(min)} ${y - 3}v6m0 -3H${xOf(max)}m0 -3v6" class="ink"/>`,
    text(WIDTH - MARGIN, y, verdict === 'invalid' ? verdict : times(median), 'strong end'),
  ];
}

const drawLegend = (y: number): string[] => [
  ...LEGEND.flatMap((verdict, i) => [
    bar(MARGIN + 90 * i, y, 16, verdict),
    text(MARGIN + 90 * i + 22, y, verdict, 'note'),
  ]),
  text(WIDTH - MARGIN, y, 'Bars show the median ratio, and lines the range of the rounds.', 'note end'),
];

/** @param allRows must all have a reference */
export function chart(title: string, subtitle: string, allRows: readonly Row[]): string {
  const extents = allRows
    .flatMap((row) => [judge(row)!.min, judge(row)!.max])
    .map((ratio) => Math.abs(Math.log2(ratio)));
  const doublings = Math.ceil(Math.max(1, ...extents.filter(Number.isFinite)));
  const xOf: Scale = (ratio) => Math.round(PLOT.center + (PLOT.halfWidth * Math.log2(ratio)) / doublings);
  // The labels of more than three ticks on each side would overlap.
  const step = Math.ceil(doublings / 3);
  const perSide = Math.floor(doublings / step);
  const ticks = Array.from({ length: 2 * perSide + 1 }, (_, i) => 2 ** (step * (i - perSide)));
  const shapes: string[] = [];
  let y = PLOT.top;
  for (const { title: heading, against, better, rows } of sectionsOf(allRows)) {
    const [top, height] = [y + ROW_HEIGHT / 2, rows.length * ROW_HEIGHT];
    shapes.push(
      text(MARGIN, y, `${heading} (${better} is better)`, 'strong'),
      ...ticks.flatMap((tick) => [
        text(xOf(tick), y, tick === 1 ? against : `${tick < 1 ? `1/${1 / tick}` : tick} ×`, 'note middle'),
        `<path d="M${xOf(tick)} ${top}v${height}" class="${tick === 1 ? 'ink' : 'grid'}"/>`,
      ]),
      ...rows.flatMap((row, i) => drawRow(row, y + (i + 1) * ROW_HEIGHT, xOf)),
    );
    y += height + 1.5 * ROW_HEIGHT + 6;
  }
  return svgPage({ title, subtitle, height: y + MARGIN, style: STYLE }, [...shapes, ...drawLegend(y)]);
}
