/** Presents the rates by cluster size as a table and as an SVG bar chart. */
import { line } from '../comparison/report.ts';
import { medianBy, rangeOf, ratioOf } from '../support/compare.ts';
import { figure, times } from '../support/output.ts';
import { MARGIN, svgPage, text, WIDTH } from '../support/svg.ts';
import type { Round } from './measure.ts';

/** Each list has one element per system. */
export interface Results {
  /** Quorate from the smallest cluster to the largest, and then etcd if there is one. */
  readonly systems: readonly string[];
  /** The position of Quorate's largest cluster. */
  readonly largest: number;
  /** The fraction of its quota that an idle node uses. */
  readonly idle: readonly number[];
  readonly workloads: readonly { readonly name: string; readonly rounds: readonly (readonly Round[])[] }[];
}

const PLOT = { left: 150, width: 590, top: 104 };
const ROW_HEIGHT = 24;
const STYLE = `
.ours { fill: #4c94e8 } .other { fill: #a5aeb8 }
@media (prefers-color-scheme: dark) { .other { fill: #656c76 } }`;

const ratesOf = (rounds: readonly Round[]): number[] => rounds.map(({ perSecond }) => perSecond);
const medianRate = (rounds: readonly Round[]): number => medianBy(ratesOf(rounds), Number);
const percent = (share: number): string => `${Math.round(100 * share)} %`;

export function table({ systems, largest, idle, workloads }: Results): string {
  const columns = [...systems, `${systems[largest]} against ${systems[0]}`, 'Range'];
  const rates = workloads.map(({ name, rounds }) => {
    const [small, large] = [rounds[0]!, rounds[largest]!];
    const range = rangeOf(ratioOf(large.map(({ perSecond }, i) => [perSecond, small[i]!.perSecond])));
    return [
      name,
      ...rounds.map((each) => `${figure(medianRate(each))}/s`),
      times(medianRate(large) / medianRate(small)),
      range,
    ];
  });
  const loaded = systems.map(
    (_, i) =>
      medianBy(
        workloads.flatMap(({ rounds }) => rounds[i]!),
        ({ used }) => used,
      ).used,
  );
  return [
    ['Median of the rounds', ...columns],
    ['---', ...columns.map(() => '---:')],
    ...rates,
    ['Quota used under load', ...loaded.map(percent), '', ''],
    ['Quota used when idle', ...idle.map(percent), '', ''],
  ]
    .map(line)
    .join('\n');
}

export function chart(title: string, subtitle: string, { systems, largest, workloads }: Results): string {
  const shapes: string[] = [];
  let y = PLOT.top;
  for (const { name, rounds } of workloads) {
    const highest = Math.max(...rounds.flatMap(ratesOf));
    const xOf = (rate: number): number => Math.round(PLOT.left + (PLOT.width * rate) / highest);
    shapes.push(text(MARGIN, y, name, 'strong'));
    for (const [i, each] of rounds.entries()) {
      y += ROW_HEIGHT;
      const [median, rates] = [medianRate(each), ratesOf(each)];
      const style = i > largest ? 'other' : 'ours';
      shapes.push(
        text(MARGIN, y, systems[i]!),
        `<rect x="${PLOT.left}" y="${y - 8}" width="${xOf(median) - PLOT.left}" height="16" rx="2" class="${style}"/>`,
        `<path d="M${xOf(Math.min(...rates))} ${y - 3}v6m0 -3H${xOf(Math.max(...rates))}m0 -3v6" class="ink"/>`,
        text(WIDTH - MARGIN, y, `${figure(median)}/s`, 'strong end'),
      );
    }
    y += 1.5 * ROW_HEIGHT;
  }
  const legend = 'Bars show the median, and lines the range of the rounds. Each workload has its own scale.';
  return svgPage({ title, subtitle, height: y + MARGIN, style: STYLE }, [...shapes, text(MARGIN, y, legend, 'note')]);
}
