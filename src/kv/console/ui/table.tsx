/** A data table with sortable numeric columns and paging. */
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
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

export function Table<Row>({ columns, rows, rowKey, pageSize = 100 }: TableProps<Row>) {
  const [sortedBy, setSortedBy] = useState<string | null>(null);
  const [wantedPage, setPage] = useState(0);
  const shown = columns.filter((column) => column !== false);
  const order = shown.find(({ title }) => title === sortedBy)?.amount;
  const sorted = order ? rows.toSorted((a, b) => (order(b) ?? -1) - (order(a) ?? -1)) : rows;
  const pages = Math.ceil(rows.length / pageSize);
  const page = Math.min(wantedPage, pages - 1);
  return (
    <>
      <Scrollable>
        <table class="table">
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
                  <td key={title} class={amount && 'number'}>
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
