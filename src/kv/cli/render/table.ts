/** Renders borderless tables that are easy to process with awk. */
import type { Colors } from '../common/output.js';

/** A plain title gives a left-aligned column. */
type Column = string | { readonly title: string; readonly right: true };

/** A right-aligned column. */
export const numeric = (title: string): Column => ({ title, right: true });

const NO_BORDERS = {
  top: '',
  'top-mid': '',
  'top-left': '',
  'top-right': '',
  bottom: '',
  'bottom-mid': '',
  'bottom-left': '',
  'bottom-right': '',
  left: '',
  'left-mid': '',
  mid: '',
  'mid-mid': '',
  right: '',
  'right-mid': '',
  middle: '  ',
};

/** cli-table3 takes quadratic time in the number of rows, so large tables are rendered in chunks. */
const ROWS_PER_CHUNK = 100;

export async function renderTable(
  colors: Colors,
  columns: readonly Column[],
  rows: readonly (readonly string[])[],
): Promise<string> {
  const { default: Table } = await import('cli-table3');
  const { default: widthOf } = await import('string-width');
  const titles = columns.map((column) => (typeof column === 'string' ? column : column.title));
  const colWidths = titles.map((title, i) =>
    rows.reduce((max, row) => Math.max(max, widthOf(row[i] ?? '')), widthOf(title)),
  );
  const render = (head: string[], part: readonly (readonly string[])[]): string => {
    const table = new Table({
      head,
      colWidths,
      chars: NO_BORDERS,
      colAligns: columns.map((column) => (typeof column === 'string' ? 'left' : 'right')),
      style: { head: [], border: [], 'padding-left': 0, 'padding-right': 0 },
    });
    for (const row of part) table.push([...row]);
    return table.toString();
  };
  const parts = [render(titles.map(colors.bold), rows.slice(0, ROWS_PER_CHUNK))];
  for (let from = ROWS_PER_CHUNK; from < rows.length; from += ROWS_PER_CHUNK) {
    parts.push(render([], rows.slice(from, from + ROWS_PER_CHUNK)));
  }
  return parts
    .join('\n')
    .split('\n')
    .map((line) => line.trimEnd())
    .join('\n');
}
