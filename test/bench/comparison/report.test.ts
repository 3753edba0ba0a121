/** The statistics, tables and chart of the comparison. */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { alternate } from '../support/compare.js';
import { chart } from './chart.js';
import { judge, type Row, replaceGenerated, tableRow, tables } from './report.js';

const row = (values: number[], reference = [100, 100, 100], rest: Partial<Row> = {}): Row => ({
  section: 'throughput',
  name: 'PUT',
  unit: '/s',
  subject: { values, errors: 0 },
  reference: { values: reference, errors: 0 },
  ...rest,
});

describe('the comparison report', () => {
  it('reverses the order of the sides in every other round', async () => {
    let turn = 0;
    const results = await alternate(['a', 'b'], 3, async (side) => `${side}${++turn}`);
    expect(results.map(String)).toEqual(['a1,a4,a5', 'b2,b3,b6']);
  });

  it('shows the median of the ratios, not the ratio of the medians', () => {
    expect(tableRow(row([9_000, 2_000, 1_100], [4_500, 200, 1_000]))).toBe(
      '| PUT | 9,000/s | 4,500/s | 2.00 × | 1.10 to 10.00 | better |',
    );
  });

  it.each([
    ['throughput', [70, 80, 90], 'worse'],
    ['throughput', [99, 150, 160], 'unclear'],
    ['cost', [70, 80, 90], 'better'],
    ['cost', [110, 120, 130], 'worse'],
  ] as const)('rates %s of %j against 100 as %s', (section, values, verdict) => {
    expect(judge(row([...values], undefined, { section }))?.verdict).toBe(verdict);
  });

  it('claims no win over a system whose requests failed', () => {
    const text = tables([row([200], [], { reference: { values: [100], errors: 7 } })]);
    expect(text).toMatch(/100\/s \(7 failed\) .* invalid \|\n\n\*\*Some requests failed/);
  });

  it('omits the comparison without a reference', () => {
    expect(tables([row([30, 100, 20], [], { reference: undefined })])).toBe(
      '| Throughput (higher is better) | Quorate |\n| --- | ---: |\n| PUT | 30/s |\n\nNo request failed.',
    );
  });

  it('replaces only the results on the benchmarks page', () => {
    const page = readFileSync(new URL('../../../docs/benchmarks.md', import.meta.url), 'utf8');
    const updated = replaceGenerated(replaceGenerated(page, 'old'), 'new $&');
    expect(updated).toMatch(/^# Benchmarks.*begin -->\n\nnew \$&\n\n<!--.*### Method/s);
    expect(() => replaceGenerated('# Benchmarks', 'new')).toThrow('no markers');
  });

  it('draws a loss as long as an equal gain, on the other side of the axis', () => {
    const svg = chart('a < b', '', [row([300]), row([100], [300])]);
    const [gain, loss] = ['better', 'worse'].map((verdict) => {
      const [, x, width] = new RegExp(`x="(\\d+)" y="\\d+" width="(\\d+)".*"${verdict}"`).exec(svg)!;
      return { x: Number(x), width: Number(width) };
    });
    expect(loss).toEqual({ x: gain!.x - gain!.width, width: gain!.width });
    expect(svg).toContain('<title>a &lt; b</title>');
  });
});
