/**
 * Turns a checkpoint of a split's source, taken at its `begin_export`, into the first state of the new shard. That shard
 * is then importing the slots, as if a bulk copy had just ended. No record is read or written.
 */
import type { Fork, StateRows } from '../../../../raft/index.ts';
import {
  ALL_SLOTS,
  type BeginExportCommand,
  filterSlots,
  intersectSlots,
  SLOT_COUNT,
  type SlotRanges,
  SlotState,
  subtractSlots,
} from '../../../../shardctrl/index.ts';
import { META_KEY, Table } from '../format/key-layout.ts';
import { copySlotArrays, type SlotArrays } from '../format/slot-totals.ts';
import { History } from '../state/history.ts';
import { tableRows } from '../state/slot-table.ts';
import { decodeMeta, StoreState } from '../state/store-state.ts';
import { TotalsTable } from '../state/totals-table.ts';
import { startMove, stepSlots } from './slot-transitions.ts';

/** Too large to rewrite. The new shard keeps their rows, and marks those of other slots as unowned. */
const KEPT_TABLES: ReadonlySet<Table> = new Set([
  Table.Record,
  Table.SlotIndex,
  Table.Idempotency,
  Table.KeyExpiry,
  Table.ConsumerIndex,
  Table.Pack,
  Table.PackExpiry,
  Table.Departures,
  Table.History,
  Table.Unowned,
]);

/** Encoding the totals of this many slots takes a few milliseconds. */
const SLOTS_PER_TURN = 2_048;

/** Returns the fork that the command at log position `index` starts, or null if its move is not a split. */
export function forkOf(source: StoreState, command: BeginExportCommand, index: number): Fork | null {
  if (command.child === undefined) return null;
  // Copying the totals is far cheaper than decoding them from the checkpoint.
  const totals = copySlotArrays(source.slots);
  return {
    group: command.child.id,
    index,
    members: command.child.members.map(({ node, replica }) => ({ node, id: replica })),
    async prepare(engine, rows, nextTurn) {
      for (const table of Object.values(Table)) {
        if (!KEPT_TABLES.has(table)) for (const { key } of await tableRows(engine, table)) rows.delete(key);
      }
      await writeTotals(totals, command.slots, rows, nextTurn);
      const child = Object.assign(new StoreState(engine, rows), decodeMeta(engine.get(META_KEY)!));
      await child.departures.open(engine);
      disownTheRest(child, totals, subtractSlots(ALL_SLOTS, command.slots));
      await nextTurn();
      stepSlots(child, command.slots, startMove(SlotState.Importing, command.move));
      child.endBatch();
    },
  };
}

async function writeTotals(totals: SlotArrays, slots: SlotRanges, rows: StateRows, nextTurn: () => Promise<void>) {
  const table = new TotalsTable();
  for (let start = 0; start < SLOT_COUNT; start += SLOTS_PER_TURN) {
    for (const [first, last] of intersectSlots(slots, [[start, start + SLOTS_PER_TURN - 1]]))
      table.adopt(totals, first, last + 1);
    table.mergeJournal(rows);
    await nextTurn();
  }
}

function disownTheRest(child: StoreState, { keys, idempotency, bytes }: SlotArrays, rest: SlotRanges): void {
  const filled = filterSlots(rest, (slot) => keys[slot]! + idempotency[slot]! > 0);
  const sourceHistory = new History(child.rows);
  sourceHistory.open();
  child.dropPackedRecords(rest);
  child.unowned.open();
  child.unowned.markSlots(
    filled,
    filled.reduce((sum, slot) => sum + bytes[slot]!, 0),
  );
  child.unowned.markHistory(child.history.startAfter(sourceHistory));
}
