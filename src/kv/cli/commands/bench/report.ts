/** Formats the figures of `quorate bench`. */
import type { Figures, Schedule } from '../../../tools/bench/measurement.ts';
import { describeError } from '../../common/errors.ts';
import { durationText, plural } from '../../render/format.ts';

const rounded = (value: number, digits: number): number => Number(value.toFixed(digits));
const perSecond = ({ succeeded, durationMs }: Figures): number =>
  succeeded === 0 ? 0 : (succeeded * 1000) / durationMs;

/** Lines are printed one at a time, so the columns have a fixed width. */
const row = (cells: readonly (string | number)[]): string => cells.map((cell) => String(cell).padStart(9)).join(' ');

export const HEADER = row(['TIME', 'PER S', 'ERRORS', 'UNSENT', 'P50 MS', 'P99 MS', 'MAX MS']);

export function figuresLine(time: string, figures: Figures): string {
  const { errors, unsent, p50Ms, p99Ms, maxMs, bottleneck } = figures;
  const latencies = [p50Ms, p99Ms, maxMs].map((ms) => (maxMs === 0 ? '-' : ms.toFixed(1)));
  const line = row([time, Math.round(perSecond(figures)), errors, unsent, ...latencies]);
  return bottleneck === 'bench' ? `${line}  limited by bench` : line;
}

export const summaryFields = (figures: Figures) => ({
  per_s: rounded(perSecond(figures), 1),
  errors: figures.errors,
  p50_ms: figures.p50Ms,
  p99_ms: figures.p99Ms,
  max_ms: figures.maxMs,
  requests: figures.succeeded + figures.errors,
  unsent: figures.unsent,
  duration_ms: Math.round(figures.durationMs),
  bottleneck: figures.bottleneck,
  bench_limited_ms: Math.round(figures.benchLimitedMs),
});

/** Returns what a reader must know before trusting the figures of a run. */
export function summaryNotes(figures: Figures, { rate, concurrency }: Schedule): string[] {
  const { bottleneck, benchLimitedMs, durationMs, errors, firstError } = figures;
  const notes: string[] = [];
  if (errors > 0) notes.push(`${plural(errors, 'request')} failed; the first: ${describeError(firstError).line}`);
  if (benchLimitedMs > 0) {
    const share = `${durationText(Math.round(benchLimitedMs))} of ${durationText(Math.round(durationMs))}`;
    notes.push(
      `bench itself was the bottleneck for ${share}: its process was busy or paused, so the cluster may be faster ` +
        'than these figures; lower --rate, or run several at once on spare cores',
    );
  }
  if (bottleneck === 'cluster') {
    const limit = rate === 0 ? 'was the limit' : `did not keep up with ${rate} requests per second`;
    notes.push(`the cluster ${limit}, with up to ${concurrency} in flight (--concurrency)`);
  }
  return notes;
}
