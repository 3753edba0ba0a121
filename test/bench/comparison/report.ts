/** Turns the measurements of the comparison into the tables of docs/operators/benchmarks.md. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { CHECKOUT } from '../support/client-load.ts';
import { medianBy, type Ratio, rangeOf, ratioOf } from '../support/compare.ts';
import { figure, times } from '../support/output.ts';

export const PAGE = join(CHECKOUT, 'docs/operators/benchmarks.md');

const SECTIONS = {
  throughput: { title: 'Throughput', against: 'etcd', better: 'higher' },
  cost: { title: 'Latency and memory', against: 'etcd', better: 'lower' },
  light: { title: 'Light load', against: 'etcd', better: 'lower' },
  recovery: { title: 'Recovery', against: 'etcd', better: 'lower' },
  valkey: { title: 'Redis protocol', against: 'Valkey', better: 'higher' },
  keyed: { title: 'CPU with idempotency keys', against: 'without', better: 'lower' },
  baseline: { title: 'CPU against another build', against: 'baseline', better: 'lower' },
  shards: { title: 'Many shards', against: 'one shard', better: 'higher' },
  scripts: { title: 'Scripts', against: 'SET', better: 'higher' },
  oneShard: { title: 'One shard', against: 'etcd', better: 'higher' },
  threeShards: { title: 'Three shards', against: 'etcd', better: 'higher' },
} as const;

interface Side {
  /** One per round. */
  readonly values: readonly number[];
  readonly errors: number;
}

export interface Row {
  readonly section: keyof typeof SECTIONS;
  readonly name: string;
  /** Appended to each figure. */
  readonly unit: string;
  readonly subject: Side;
  readonly reference?: Side | undefined;
  /** The benchmark fails if the subject's median exceeds this. */
  readonly limit?: number;
}

export type Verdict = 'better' | 'worse' | 'unclear' | 'invalid';

/** A row is better or worse only if all rounds agree and no request failed. Returns null without a reference. */
export function judge({ section, subject, reference }: Row): (Ratio & { readonly verdict: Verdict }) | null {
  if (reference === undefined) return null;
  const ratio = ratioOf(subject.values.map((value, round) => [value, reference.values[round]!]));
  if (subject.errors + reference.errors > 0) return { ...ratio, verdict: 'invalid' };
  if (ratio.min <= 1 && ratio.max >= 1) return { ...ratio, verdict: 'unclear' };
  const direction = ratio.median > 1 ? 'higher' : 'lower';
  return { ...ratio, verdict: direction === SECTIONS[section].better ? 'better' : 'worse' };
}

/** Groups the rows, and leaves out empty sections. */
export const sectionsOf = (rows: readonly Row[]) =>
  Object.entries(SECTIONS)
    .map(([id, section]) => ({ ...section, rows: rows.filter((row) => row.section === id) }))
    .filter((section) => section.rows.length > 0);

export const line = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`;

export function tableRow(row: Row): string {
  const { name, unit, subject, reference } = row;
  const cell = (value: number, { errors }: Side) => `${figure(value)}${unit}${errors > 0 ? ` (${errors} failed)` : ''}`;
  const ratio = judge(row);
  if (ratio === null) return line([name, cell(medianBy(subject.values, Number), subject)]);
  const figures = [cell(ratio.pair[0], subject), cell(ratio.pair[1], reference!)];
  return line([name, ...figures, times(ratio.median), rangeOf(ratio), ratio.verdict]);
}

export function tables(allRows: readonly Row[]): string {
  const texts = sectionsOf(allRows).map(({ title, against, better, rows }) => {
    const columns = ['Quorate', ...(rows[0]?.reference ? [against, 'Ratio', 'Range', 'Result'] : [])];
    const head = [line([`${title} (${better} is better)`, ...columns]), line(['---', ...columns.map(() => '---:')])];
    return [...head, ...rows.map(tableRow)].join('\n');
  });
  const errors = allRows.some(({ subject, reference }) => subject.errors || reference?.errors);
  return [...texts, errors ? '**Some requests failed.**' : 'No request failed.'].join('\n\n');
}

/** Replaces the text between the page's markers `<!-- NAME: begin -->` and `<!-- NAME: end -->`. */
export function updatePage(name: string, text: string): void {
  const page = readFileSync(PAGE, 'utf8');
  const generated = new RegExp(`(?<=<!-- ${name}: begin -->\n).*(?=<!-- ${name}: end -->)`, 's');
  if (!generated.test(page)) throw new Error('the page has no markers for the results');
  writeFileSync(
    PAGE,
    page.replace(generated, () => `\n${text}\n\n`),
  );
  console.log(`Updated the results of "${name}" in ${PAGE}.`);
}
