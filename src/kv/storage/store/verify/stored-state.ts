/** Loads from a checkpoint the metadata that a replica would load at open. */

import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { digestText } from '../../../api/format/digest.ts';
import { META_KEY, Table, tableStart } from '../format/key-layout.ts';
import { ChangeTable } from '../state/change-table.ts';
import { Departures } from '../state/departures.ts';
import { Handoffs } from '../state/handoffs.ts';
import { ReadOnlyTable } from '../state/read-only-table.ts';
import { Receipts } from '../state/receipts.ts';
import { type RowReader, SlotTable } from '../state/slot-table.ts';
import { decodeMeta, type Meta } from '../state/store-state.ts';
import { TxnTable } from '../state/txn-table.ts';

export interface StoredState {
  readonly slots: SlotTable;
  readonly dirtyKeys: ChangeTable;
  readonly tombstones: ChangeTable;
  readonly migrationHash: string;
  readonly meta: Meta;
}

/** Rejects with `CorruptStateError` at the first corrupt row. */
export async function readStoredState(reader: RowReader): Promise<StoredState> {
  const [meta] = await reader.range({ gte: META_KEY, lt: tableStart(Table.Meta + 1), limit: 1 });
  if (meta === undefined) throw new CorruptStateError('there is no meta row');
  const migrationHash = new Uint32Array(4);
  const slots = new SlotTable();
  const dirtyKeys = new ChangeTable(Table.DirtyKey, migrationHash);
  const tombstones = new ChangeTable(Table.Tombstone, migrationHash);
  const others = [TxnTable, Receipts, Handoffs, ReadOnlyTable, Departures].map((Type) => new Type(migrationHash));
  for (const table of [slots, dirtyKeys, tombstones, ...others]) await table.open(reader);
  return { slots, dirtyKeys, tombstones, migrationHash: digestText(migrationHash), meta: decodeMeta(meta.value) };
}
