/**
 * The end of what was noted for a move: changes of slots that were exported, removals in slots that were imported. A copy of a busy slot
 * may leave hundreds of thousands, and to remove them in one go would keep every replica from its heartbeats for seconds, all at
 * the same time. So the step that ends a move takes along only as many as go quickly; the leader finds the others and has them removed
 * piece by piece, as a purge does.
 *
 * Meanwhile they do no harm, also where the next move of the slot begins before they have gone. A note only says where to look, and the
 * removal that it may stand for was true; no record of that key that came later has a revision as low.
 *
 * Earlier builds removed all with the step itself. Where some replicas have applied it so, and others apply it now, the leader may have
 * none of what others keep, and could name no row of it. So each replica that has opened sees one `forget` without rows: it takes all.
 */
import { eachSlot, type SlotRanges, SlotState } from '../../../shardctrl/index.js';
import type { ForgetCommand } from '../format/commands.js';
import { Table } from '../format/key-layout.js';
import type { ChangeTable } from '../state/change-table.js';
import type { StoreState } from '../state/store-state.js';

/** With the step that ends a move, of all its slots together: a few milliseconds. */
const CLEAR_ROWS_MAX = 1_000;

/** Those of slots that are exported or frozen are still to be told to the destination. */
const needsDirtyKeys = ({ slots }: StoreState, slot: number): boolean => {
  const state = slots.control.state[slot];
  return state === SlotState.Exporting || state === SlotState.Frozen;
};
const needsTombstones = ({ slots }: StoreState, slot: number): boolean =>
  slots.control.state[slot] === SlotState.Importing;

/** Slots with more than there is room for keep all of theirs. The same on every replica: how many there are is replicated. */
export function clearChanges({ rows }: StoreState, table: ChangeTable, slots: SlotRanges): void {
  let budget = CLEAR_ROWS_MAX;
  for (const slot of eachSlot(slots)) {
    const count = table.count(slot);
    if (count === 0 || count > budget) continue;
    budget -= count;
    table.clear(rows, slot);
  }
}

/** Up to `limit` rows that no move needs any more, and in the end, while no move needs any, a command without rows; null: nothing is left to do. */
export function nextForgetCommand(state: StoreState, limit: number): ForgetCommand | null {
  const dirtyKeys = state.dirtyKeys.rowsWhere((slot) => !needsDirtyKeys(state, slot), limit);
  const tombstones = state.tombstones.rowsWhere((slot) => !needsTombstones(state, slot), limit - dirtyKeys.length);
  const rows = [...dirtyKeys, ...tombstones];
  return rows.length === 0 && (state.changeTablesReset || inMove(state)) ? null : { kind: 'forget', rows };
}

const inMove = ({ slots }: StoreState): boolean =>
  slots.countIn(SlotState.Exporting) + slots.countIn(SlotState.Frozen) + slots.countIn(SlotState.Importing) > 0;

/** What has come to be needed again since the leader looked stays. */
export function applyForget(state: StoreState, command: ForgetCommand): void {
  if (command.rows.length === 0) return forgetAll(state);
  for (const bytes of command.rows) {
    const row = Buffer.from(bytes);
    const slot = row.readUInt16BE(1);
    if (row[0] === Table.DirtyKey && !needsDirtyKeys(state, slot)) state.dirtyKeys.remove(state.rows, slot, row);
    if (row[0] === Table.Tombstone && !needsTombstones(state, slot)) state.tombstones.remove(state.rows, slot, row);
  }
}

function forgetAll(state: StoreState): void {
  state.dirtyKeys.clearWhere(state.rows, (slot) => !needsDirtyKeys(state, slot));
  state.tombstones.clearWhere(state.rows, (slot) => !needsTombstones(state, slot));
  if (!inMove(state)) state.changeTablesReset = true;
}

export const hasTrackedChanges = ({ dirtyKeys, tombstones }: StoreState, slot: number): boolean =>
  dirtyKeys.count(slot) + tombstones.count(slot) > 0;
