/** Renders borderless tables that are easy to process with awk. */
import { stripVTControlCharacters } from 'node:util';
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
  const all = [columns.map((column) => colors.bold(typeof column === 'string' ? column : column.title)), ...rows];
  const texts = all.map((row) => row.map((cell) => stripVTControlCharacters(cell)));
  // Loading the library takes tens of milliseconds, and most tables do not need it.
  const widthOf = texts.every((row) => row.every((text) => PRINTABLE_ASCII.test(text)))
    ? (text: string): number => text.length
    : (await import('string-width')).default;
  const padded = columns.map((column, i) => {
    const cells = all.map((row) => row[i] ?? '');
    const isLeft = typeof column === 'string';
    if (isLeft && i === columns.length - 1) return cells;
    const widths = texts.map((row) => widthOf(row[i] ?? ''));
    const max = widths.reduce((a, b) => Math.max(a, b));
    return cells.map((cell, row) => {
      const padding = ' '.repeat(max - widths[row]!);
      return isLeft ? cell + padding : padding + cell;
    });
  });
  const lines = all.map((_, row) => padded.map((cells) => cells[row]).join('  '));
  return lines.map((line) => line.trimEnd()).join('\n');
}
