/**
 * The `forget` command: deletes the dirty keys and tombstones of finished moves.
 *
 * A busy slot can leave hundreds of thousands of these rows, and deleting them at once would stall heartbeats on all
 * replicas for seconds. The step that ends a move therefore deletes only a few, and the leader proposes the rest in
 * batches. Leftovers are harmless, even in the slot's next move: a dirty key only causes an extra copy, and any later
 * record of a key has a higher revision than its tombstone.
 *
 *   body := list(length:u16 row_key)
 */

import { type ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import { SLOT_COUNT, type SlotRanges, SlotState } from '../../../../shardctrl/index.ts';
import { defineCommand } from '../commands/definition.ts';
import { readList, writeList } from '../format/command-fields.ts';
import { Table } from '../format/key-layout.ts';
import type { ChangeTable } from '../state/change-table.ts';
import type { StoreState } from '../state/store-state.ts';

export interface ForgetCommand {
  readonly kind: 'forget';
  readonly rows: readonly Uint8Array[];
}

export const forget = defineCommand<ForgetCommand, { readonly kind: 'ok' }>({
  kind: 'forget',
  tag: 9,
  results: ['ok'],
  write: (writer, { rows }) => writeList(writer, rows, (row) => writer.bytes16(row)),
  read: (reader) => ({ rows: readList(reader, () => readRowKey(reader)) }),
  apply(state, { rows }) {
    for (const bytes of rows) {
      const row = Buffer.from(bytes);
      const slot = row.readUInt16BE(1);
      // A new move may have started since the leader chose the rows.
      if (row[0] === Table.DirtyKey && !needsDirtyKeys(state, slot)) state.dirtyKeys.remove(state.rows, slot, row);
      if (row[0] === Table.Tombstone && !needsTombstones(state, slot)) state.tombstones.remove(state.rows, slot, row);
    }
    return { kind: 'ok' };
  },
});

function readRowKey(reader: ByteReader): Buffer {
  const row = reader.bytes16('row key');
  const inChangeTable = row.length > 3 && (row[0] === Table.DirtyKey || row[0] === Table.Tombstone);
  if (!inChangeTable || row.readUInt16BE(1) >= SLOT_COUNT)
    throw new DecodeError('has a row that is not a dirty key or tombstone');
  return row;
}

/** Takes a few milliseconds. */
const MAX_CLEAR_ROWS = 1_000;

/** Deletes the rows of as many whole slots as fit the limit. Deterministic, because the row counts are replicated. */
export function clearChanges({ rows }: StoreState, table: ChangeTable, slots: SlotRanges): void {
  let budget = MAX_CLEAR_ROWS;
  for (const slot of table.changedSlots(slots)) {
    const count = table.count(slot);
    if (count > budget) continue;
    budget -= count;
    table.clear(rows, slot);
  }
}

/** Returns the next command to propose, with up to `limit` rows, or null if there is nothing to delete. */
export function nextForgetCommand(state: StoreState, limit: number): ForgetCommand | null {
  const dirtyKeys = state.dirtyKeys.rowsWhere((slot) => !needsDirtyKeys(state, slot), limit);
  const tombstones = state.tombstones.rowsWhere((slot) => !needsTombstones(state, slot), limit - dirtyKeys.length);
  const rows = [...dirtyKeys, ...tombstones];
  return rows.length === 0 ? null : { kind: 'forget', rows };
}

export const hasTrackedChanges = ({ dirtyKeys, tombstones }: StoreState, slot: number): boolean =>
  dirtyKeys.count(slot) + tombstones.count(slot) > 0;

const needsDirtyKeys = ({ slots }: StoreState, slot: number): boolean =>
  slots.control.state[slot] === SlotState.Exporting || slots.control.state[slot] === SlotState.Frozen;

const needsTombstones = ({ slots }: StoreState, slot: number): boolean =>
  slots.control.state[slot] === SlotState.Importing;
