/** Renders borderless tables that are easy to process with awk. */
import type { Colors } from '../common/output.ts';

/** A plain title gives a left-aligned column. */
type Column = string | { readonly title: string; readonly right: true };

/** A right-aligned column. */
export const numeric = (title: string): Column => ({ title, right: true });

const PRINTABLE_ASCII = /^[ -~]*$/;

/** Each row takes one line. */
export async function renderTable(
  colors: Colors,
  columns: readonly Column[],
  rows: readonly (readonly string[])[],
): Promise<string> {
  const { default: stringWidth } = await import('string-width');
  // The library takes microseconds for each cell, which is most of the time of a long list.
  const widthOf = (cell: string): number => (PRINTABLE_ASCII.test(cell) ? cell.length : stringWidth(cell));
  const all = [columns.map((column) => colors.bold(typeof column === 'string' ? column : column.title)), ...rows];
  const padded = columns.map((column, i) => {
    const cells = all.map((row) => row[i] ?? '');
    const isLeft = typeof column === 'string';
    if (isLeft && i === columns.length - 1) return cells;
    const widths = cells.map(widthOf);
    const max = widths.reduce((a, b) => Math.max(a, b));
    return cells.map((cell, row) => {
      const padding = ' '.repeat(max - widths[row]!);
      return isLeft ? cell + padding : padding + cell;
    });
  });
  const lines = all.map((_, row) => padded.map((cells) => cells[row]).join('  '));
  return lines.map((line) => line.trimEnd()).join('\n');
}
