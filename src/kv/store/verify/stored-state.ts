/**
 * All that a replica would read of its state when it opens, read from a view: states and sums of slots, notes and removals of
 * moves, receipts, revision and clock.
 */
import { CorruptStateError } from '../format/corrupt-state-error.js';
import { digestText } from '../format/digest.js';
import { META_KEY, Table, tableStart } from '../format/key-layout.js';
import { Receipts } from '../state/receipts.js';
import { SideTable } from '../state/side-table.js';
import { type RowReader, SlotTable } from '../state/slot-table.js';
import { decodeMeta, type Meta } from '../state/store-state.js';

export interface StoredState {
  readonly slots: SlotTable;
  /** Changed while exported, and removed while imported. */
  readonly noted: SideTable;
  readonly tombstones: SideTable;
  /** As in `KeptState`. */
  readonly side: string;
  readonly meta: Meta;
}

/** Rejects with `DamagedState` for the first row that is not what was written. */
export async function readStoredState(reader: RowReader): Promise<StoredState> {
  const [meta] = await reader.range({ gte: META_KEY, lt: tableStart(Table.Meta + 1), limit: 1 });
  if (meta === undefined) throw new CorruptStateError('there is no meta row');
  const side = new Uint32Array(4);
  const slots = new SlotTable();
  const noted = new SideTable(Table.Noted, side);
  const tombstones = new SideTable(Table.Tombstone, side);
  await slots.open(reader);
  await noted.open(reader);
  await tombstones.open(reader);
  await new Receipts(side).open(reader);
  return { slots, noted, tombstones, side: digestText(side), meta: decodeMeta(meta.value) };
}
