/**
 * Turns a checkpoint of a split's source, taken at its `begin_export`, into the first state of the new shard. That shard
 * is then importing the slots, as if a bulk copy had just ended. No record is read or written.
 */
import type { Fork, StateEngine, StateRows } from '../../../../raft/index.js';
import { ALL_SLOTS, type BeginExportCommand, SlotState, subtractSlots } from '../../../../shardctrl/index.js';
import { META_KEY, Table } from '../format/key-layout.js';
import { History } from '../state/history.js';
import { SlotTable, tableRows } from '../state/slot-table.js';
import { decodeMeta, StoreState } from '../state/store-state.js';
import { startMove, stepSlots } from './slot-transitions.js';

/** Too large to rewrite. The new shard keeps their rows, and marks those of other slots as unowned. */
const KEPT_TABLES: ReadonlySet<Table> = new Set([
  Table.Totals,
  Table.TotalsJournal,
  Table.Record,
  Table.SlotIndex,
  Table.Idempotency,
  Table.KeyExpiry,
  Table.IdempotencyExpiry,
  Table.History,
  Table.Unowned,
]);

/** Returns the fork that the command at log position `index` starts, or null if its move is not a split. */
export function forkOf(command: BeginExportCommand, index: number): Fork | null {
  if (command.child === undefined) return null;
  return {
    group: command.child.id,
    index,
    members: command.child.members.map(({ node, replica }) => ({ node, id: replica })),
    prepare: (engine, rows, nextTurn) => prepareChild(command, engine, rows, nextTurn),
  };
}

async function prepareChild(
  { move, slots }: BeginExportCommand,
  engine: StateEngine,
  rows: StateRows,
  nextTurn: () => Promise<void>,
): Promise<void> {
  const child = Object.assign(new StoreState(engine, rows), decodeMeta(engine.get(META_KEY)!));
  const [sourceSlots, sourceHistory] = [new SlotTable(), new History(rows)];
  await sourceSlots.open(engine);
  for (const table of Object.values(Table)) {
    if (!KEPT_TABLES.has(table)) for (const { key } of await tableRows(engine, table)) rows.delete(key);
  }
  const { filled, bytes } = sourceSlots.clearTotals(subtractSlots(ALL_SLOTS, slots));
  await nextTurn();
  sourceSlots.writeMergedTotals(rows);
  await nextTurn();
  sourceHistory.open();
  child.unowned.open();
  child.unowned.markSlots(filled, bytes);
  child.unowned.markHistory(child.history.startAfter(sourceHistory));
  stepSlots(child, slots, startMove(SlotState.Importing, move));
  child.endBatch();
}
