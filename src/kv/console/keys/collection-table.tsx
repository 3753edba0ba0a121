/** Shows the fields of a hash, or the members of a set, of the Redis protocol. */
import { byteText, countText } from '../lib/format.js';
import { keyText } from '../lib/key-text.js';
import { Table } from '../ui/table.js';
import type { CollectionRows } from './value-formats.js';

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
  const [title, unit] = type === 'hash' ? ['Field', 'field'] : ['Member', 'member'];
  return (
    <div class="collection">
      <Table
        columns={[
          { title, cell: ([name]) => <Cell item={name} /> },
          type === 'hash' && { title: 'Value', cell: ([, value]) => <Cell item={value} /> },
        ]}
        rows={rows}
        rowKey={([name]) => name}
      />
      <small>
        A {type} with {countText(rows.length)} {rows.length === 1 ? unit : `${unit}s`}
      </small>
    </div>
  );
}
