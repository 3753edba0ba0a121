/** Shows a collection of the Redis protocol. */
import { byteText, countText } from '../lib/format.ts';
import { keyText } from '../lib/key-text.ts';
import { Table } from '../ui/table.tsx';
import { COLLECTION_TEXTS, type CollectionRows } from './value-formats.ts';

const MAX_CELL_BYTES = 1_024;

function Cell({ item }: { item: string }) {
  if (item === '') return <small>empty</small>;
  let end = Math.min(item.length, MAX_CELL_BYTES);
  // Cutting within a UTF-8 character would make the whole text look binary.
  while (end > MAX_CELL_BYTES - 3 && (item.charCodeAt(end) & 0xc0) === 0x80) end--;
  return (
    <>
      <span class="mono">{keyText(Buffer.from(item.slice(0, end), 'latin1'))}</span>
      {end < item.length && <small>… {byteText(item.length)} in all</small>}
    </>
  );
}

export function CollectionTable({ collection: { type, rows } }: { collection: CollectionRows }) {
  const { name: typeName, unit, columns } = COLLECTION_TEXTS[type];
  return (
    <div class="collection">
      <Table
        columns={[
          { title: columns[0], cell: ([name]) => <Cell item={name} /> },
          columns[1] !== null && { title: columns[1], cell: ([, value]) => <Cell item={value} /> },
        ]}
        rows={rows}
        rowKey={([name]) => name}
      />
      <small>
        A {typeName.toLowerCase()} with {countText(rows.length)} {rows.length === 1 ? unit : `${unit}s`}
      </small>
    </div>
  );
}
