/** Rendering of large tables, and of text whose width is not its length. */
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

test.each([
  ['用户', 4],
  ['ユーザー', 8],
  ['ключ', 4],
  ['zoe\u0308', 3],
  ['👩\u200d👩\u200d👧', 2],
  ['🇩🇪', 2],
  ['\x1b[2mdim\x1b[22m', 3],
])('pads %j as %i columns', async (cell, width) => {
  const table = await renderTable(
    colorsFor(process.stdout),
    ['A', 'B'],
    [
      ['1234567890', 'x'],
      [cell, 'x'],
    ],
  );
  expect(table.split('\n')[2]).toBe(`${cell}${' '.repeat(12 - width)}x`);
});
