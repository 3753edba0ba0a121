/** Loads from a checkpoint the metadata that a replica would load at open. */

import { CorruptStateError } from '../../../api/format/corrupt-state-error.js';
import { digestText } from '../../../api/format/digest.js';
import { META_KEY, Table, tableStart } from '../format/key-layout.js';
import { ChangeTable } from '../state/change-table.js';
import { Handoffs } from '../state/handoffs.js';
import { Receipts } from '../state/receipts.js';
import { type RowReader, SlotTable } from '../state/slot-table.js';
import { decodeMeta, type Meta } from '../state/store-state.js';
import { TxnTable } from '../state/txn-table.js';

export interface StoredState {
  readonly slots: SlotTable;
  readonly dirtyKeys: ChangeTable;
  readonly tombstones: ChangeTable;
  readonly txns: TxnTable;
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
  await slots.open(reader);
  await dirtyKeys.open(reader);
  await tombstones.open(reader);
  const txns = await new TxnTable(migrationHash).open(reader);
  await new Receipts(migrationHash).open(reader);
  await new Handoffs(migrationHash).open(reader);
  return { slots, dirtyKeys, tombstones, txns, migrationHash: digestText(migrationHash), meta: decodeMeta(meta.value) };
}
