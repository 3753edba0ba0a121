/** A time series chart. Its legend gives the latest values, or those under the pointer, and the time that they cover. */
import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { useTheme } from '../lib/theme.ts';

export interface Series<Sample> {
  readonly label: string;
  /** The name of a CSS variable that holds a six-digit hex color. */
  readonly color: string;
  value(sample: Sample): number | null;
}

interface ChartProps<Sample> {
  samples: readonly Sample[];
  series: readonly Series<Sample>[];
  format(value: number | null | undefined): string;
  /** The time that a sample covers. */
  intervalMs: number;
  /** One value per series, which the legend shows instead of the latest sample. */
  summary?: { readonly seconds: number; readonly values: readonly (number | null)[] } | undefined;
}

const HEIGHT_PX = 168;
const TICKS_MS = [5_000, 15_000, 30_000, 60_000, 120_000, 300_000];

const clockText = (timeMs: number): string => new Date(timeMs).toLocaleTimeString('en-GB');

function plotOptions<Sample>(
  host: HTMLElement,
  { series, format }: Pick<ChartProps<Sample>, 'series' | 'format'>,
): uPlot.Options {
  const style = getComputedStyle(host);
  const colorOf = (name: string) => style.getPropertyValue(name);
  const axis = { stroke: colorOf('--muted'), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const lines = series.map(({ color }) => ({
    stroke: colorOf(color),
    width: 1.5,
    // A sample between two gaps has no line, so it needs a point.
    points: { show: false, size: 4, fill: colorOf(color), filter: isolatedSamples },
    fill: `${colorOf(color)}14`,
  }));
  return {
    width: host.clientWidth,
    height: HEIGHT_PX,
    ms: 1,
    padding: [6, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: 'time' } },
    scales: { y: { range: (_plot, _min, max) => [0, Math.max(1, max * 1.15)] } },
    axes: [
      {
        ...axis,
        size: 24,
        space: 70,
        incrs: TICKS_MS,
        grid: { show: false },
        values: (_, ticks) => ticks.map(clockText),
      },
      { ...axis, grid: { stroke: colorOf('--border'), width: 1 }, values: (_, ticks) => ticks.map(format) },
    ],
    series: [{}, ...lines],
  };
}

function isolatedSamples(plot: uPlot, series: number): number[] {
  const known = Array.from(plot.data[series]!, (value) => value !== null);
  return [...known.keys()].filter((i) => known[i] && !known[i - 1] && !known[i + 1]);
}

export function Chart<Sample extends { readonly time: string }>(props: ChartProps<Sample>) {
  const { samples, series, format, intervalMs } = props;
  const host = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<uPlot>();
  const [pointed, setPointed] = useState(-1);
  const theme = useTheme();
  useEffect(() => {
    const element = host.current!;
    const hooks = { setCursor: [({ cursor }: uPlot) => setPointed(cursor.idx ?? -1)] };
    const created = new uPlot({ ...plotOptions(element, { series, format }), hooks }, [], element);
    const resizing = new ResizeObserver(() => created.setSize({ width: element.clientWidth, height: HEIGHT_PX }));
    resizing.observe(element);
    setPlot(created);
    return () => {
      resizing.disconnect();
      created.destroy();
    };
  }, [series, format, theme]);
  useEffect(() => {
    // A series that is zero throughout would only draw over the others.
    const lines = series.map(({ value }) => samples.map(samples.some(value) ? value : () => null));
    plot?.setData([samples.map(({ time }) => Date.parse(time)), ...lines]);
  }, [plot, samples, series]);
  const sample = samples.at(pointed);
  const summary = pointed === -1 ? props.summary : undefined;
  const period = `${summary?.seconds ?? intervalMs / 1_000} s`;
  return (
    <>
      <div ref={host} style={{ height: `${HEIGHT_PX}px` }} />
      <ul class="legend">
        {series.map(({ label, color, value }, i) => (
          <li key={label} class="swatch" style={{ '--color': `var(${color})` }}>
            {label} <b>{format(summary ? summary.values[i] : sample && value(sample))}</b>
          </li>
        ))}
        <li class="muted">
          {sample && pointed !== -1 ? `${period} to ${clockText(Date.parse(sample.time))}` : `last ${period}`}
        </li>
      </ul>
    </>
  );
}
