/** A data table with sortable numeric columns and paging. If its columns do not fit, each row becomes a block. */
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { countText } from '../lib/format.ts';
import { Button } from './controls.tsx';
import { Scrollable } from './layout.tsx';

export interface Column<Row> {
  readonly title: string;
  cell(row: Row): ComponentChildren;
  /** Makes the column right-aligned and sortable. */
  readonly amount?: (row: Row) => number | null | undefined;
}

export function numeric<Row>(
  title: string,
  amount: NonNullable<Column<Row>['amount']>,
  format = countText,
): Column<Row> {
  return { title, amount, cell: (row) => format(amount(row)) };
}

interface TableProps<Row> {
  /** False omits a column. */
  columns: readonly (Column<Row> | false)[];
  rows: readonly Row[];
  rowKey(row: Row): string | number;
  pageSize?: number;
}

/**
 * Tells whether the table is too wide for its parent. Scrolling sideways would hide buttons, and cut a number so that
 * it reads as another. A stacked table always fits, so the width that its columns need is remembered.
 */
function useStacking() {
  const table = useRef<HTMLTableElement>(null);
  const [isStacked, setStacked] = useState(false);
  useLayoutEffect(() => {
    const element = table.current!;
    const parent = element.parentElement!;
    let neededPx = 0;
    const update = () => {
      if (element.offsetWidth > parent.clientWidth) neededPx = Math.max(neededPx, element.offsetWidth);
      setStacked(neededPx > parent.clientWidth);
    };
    const observer = new ResizeObserver(update);
    for (const observed of [element, parent]) observer.observe(observed);
    update();
    return () => observer.disconnect();
  }, []);
  return { table, isStacked };
}

export function Table<Row>({ columns, rows, rowKey, pageSize = 100 }: TableProps<Row>) {
  const [sortedBy, setSortedBy] = useState<string | null>(null);
  const [wantedPage, setPage] = useState(0);
  const { table, isStacked } = useStacking();
  const shown = columns.filter((column) => column !== false);
  const order = shown.find(({ title }) => title === sortedBy)?.amount;
  const sorted = order ? rows.toSorted((a, b) => (order(b) ?? -1) - (order(a) ?? -1)) : rows;
  const pages = Math.ceil(rows.length / pageSize);
  const page = Math.min(wantedPage, pages - 1);
  return (
    <>
      <Scrollable>
        <table ref={table} class={isStacked ? 'table stacked' : 'table'}>
          <thead>
            <tr>
              {shown.map(({ title, amount }) => (
                <th key={title} class={amount && 'number'} aria-sort={title === sortedBy ? 'descending' : undefined}>
                  {amount ? (
                    <Button onClick={() => setSortedBy(title === sortedBy ? null : title)}>{title}</Button>
                  ) : (
                    title
                  )}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {sorted.slice(page * pageSize, (page + 1) * pageSize).map((row) => (
              <tr key={rowKey(row)}>
                {shown.map(({ title, amount, cell }) => (
                  <td key={title} class={amount && 'number'} data-title={title}>
                    {cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </Scrollable>
      <Pager page={page} hasNext={page < pages - 1} onChange={setPage} />
    </>
  );
}

/** Pages count from 0. Renders nothing for a single page. */
export const Pager = ({ page, hasNext, onChange }: { page: number; hasNext: boolean; onChange(page: number): void }) =>
  (page > 0 || hasNext) && (
    <div class="row end">
      <small>Page {page + 1}</small>
      <Button disabled={page === 0} onClick={() => onChange(page - 1)}>
        Previous
      </Button>
      <Button disabled={!hasNext} onClick={() => onChange(page + 1)}>
        Next
      </Button>
    </div>
  );
