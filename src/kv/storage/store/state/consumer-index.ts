/**
 * Indexes the keys `LOG/.consumers/NAME`, so that a shard finds the consumers of its logs without scanning its records.
 * A row only names the key. A key that was last written below feature level 6 has no row.
 */

import { asBuffer } from '../../../../raft/byte-reader.ts';
import type { ViewableRows } from '../../../../raft/index.ts';
import { isLastPage } from '../../../../raft/sorted-rows.ts';
import { LEVEL_6 } from '../../../../shardctrl/index.ts';
import { consumerOf } from '../../../api/data/log-keys.ts';
import { keyAfter, keyOfConsumerIndex, slotOfRow, Table, tableStart } from '../format/key-layout.ts';
import type { StoreState } from './store-state.ts';

const ROWS_PER_PAGE = 1_000;

export const isIndexedConsumer = ({ level }: StoreState, key: Uint8Array): boolean =>
  level >= LEVEL_6 && consumerOf(asBuffer(key)) !== null;

/**
 * Returns the keys of the consumers in the slots that the shard serves, in order.
 * @param maxRows the scan ends with the page that reaches this many rows
 */
export async function consumerKeys({ slots }: StoreState, rows: ViewableRows, maxRows: number): Promise<Buffer[]> {
  const table = { gte: tableStart(Table.ConsumerIndex), lt: tableStart(Table.ConsumerIndex + 1) };
  const snapshot = rows.snapshotRange(table, false);
  const keys: Buffer[] = [];
  try {
    for (let [gte, read] = [table.gte, 0]; read < maxRows;) {
      const range = { gte, lt: table.lt, limit: ROWS_PER_PAGE };
      const page = await snapshot.range(range);
      for (const { key } of page) if (slots.control.serves(slotOfRow(key)!)) keys.push(keyOfConsumerIndex(key));
      if (isLastPage(page, range)) break;
      gte = keyAfter(page.at(-1)!.key);
      read += page.length;
    }
  } finally {
    await snapshot.close();
  }
  return keys;
}
