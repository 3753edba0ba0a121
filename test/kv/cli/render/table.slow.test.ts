/** Rendering of large tables. */
import { expect, test } from 'vitest';
import { colorsFor } from '../../../../src/kv/cli/common/output.ts';
import { numeric, renderTable } from '../../../../src/kv/cli/render/table.ts';

// Times out if rendering is quadratic.
test('aligns 20,000 rows', async () => {
  const columns = ['KEY', numeric('REVISION'), 'TYPE', 'VALUE'];
  const rows = Array.from({ length: 20_000 }, (_, i) => [`k${i}`, `${i}`, 'text/plain', 'v']);
  const lines = (await renderTable(colorsFor(process.stdout), columns, rows)).split('\n');
  expect(lines).toHaveLength(20_001);
  expect(new Set(lines.slice(1).map((line) => line.indexOf('text/plain')))).toEqual(new Set([18]));
});
