import { expect, test } from 'vitest';
import { colorsFor } from '../../../src/kv/cli/common/output.js';
import { renderTable } from '../../../src/kv/cli/render/table.js';
import { against, json } from './run-cli.js';

const item = (key: string, value: string) => ({
  key,
  key_encoding: 'utf8',
  value,
  encoding: 'utf8',
  revision: '7',
  version: 1,
  content_type: 'text/plain',
});

test('list -l shows a long text as text, and that there is more of it', async () => {
  const items = [item('a', `x${'ü'.repeat(400)}`), item('b', 'y'.repeat(100)), item('c', 'z'.repeat(60))];
  const { out } = await against(() => json(200, { items }), ['list', '-l']);
  const [, a, b, c] = out.split('\n');
  expect(a).toMatch(/ xü{58}…$/);
  expect(b).toMatch(/ y{59}…$/);
  expect(c).toMatch(/ z{60}$/);
});

// It took minutes: each cell was compared with all rows before it.
test('a table of 20,000 rows has its columns under each other, and does not take for ever', async () => {
  const columns = ['KEY', 'REVISION', 'TYPE', 'VALUE'].map((title) => ({ title, right: title === 'REVISION' }));
  const rows = Array.from({ length: 20_000 }, (_, i) => [`k${i}`, `${i}`, 'text/plain', 'v']);
  const lines = (await renderTable(colorsFor(process.stdout), columns, rows)).split('\n');
  expect(lines).toHaveLength(20_001);
  expect(new Set(lines.slice(1).map((line) => line.indexOf('text/plain')))).toEqual(new Set([18]));
});
