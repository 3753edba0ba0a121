/**
 * Turns a checkpoint of a split's source into the first state of the new shard. The checkpoint can be of any index
 * between `split` and `release`, so the result may depend only on what cannot change in between: the frozen slots, the
 * receipt and the pending split. No record is read or written.
 */
import type { Fork, StateEngine, StateRows } from '../../../../raft/index.js';
import { ALL_SLOTS, type MoveId, MoveOutcome, SlotState, subtractSlots } from '../../../../shardctrl/index.js';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.js';
import { splitKey, Table } from '../format/key-layout.js';
import type { PendingSplit } from '../state/pending-splits.js';
import { tableRows } from '../state/slot-table.js';
import { StoreState } from '../state/store-state.js';
import { recordArrival, stepSlots } from './slot-transitions.js';

/** Too large to rewrite. The new shard keeps their rows, and `disownTheRest` deals with those of other slots. */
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

export function forksOf({ splits, receipts }: StoreState): Fork[] {
  return splits.values().map(({ move, to, members }) => ({
    group: to,
    index: receipts.get(move)!.index,
    members: members.map(({ node, replica }) => ({ node, id: replica })),
    prepare: (engine, rows) => prepareChild(engine, rows, move),
  }));
}

async function prepareChild(engine: StateEngine, rows: StateRows, move: MoveId): Promise<boolean> {
  const dropped = Object.values(Table).filter((table) => !KEPT_TABLES.has(table));
  const [source, ...droppedRows] = await Promise.all([
    StoreState.open(engine, rows),
    ...dropped.map((table) => tableRows(engine, table)),
  ]);
  const split = source.splits.get(splitKey(move));
  if (split === undefined) return false;
  for (const { key } of droppedRows.flat()) rows.delete(key);
  const child = new StoreState(engine, rows);
  stepSlots(child, split.slots, { state: SlotState.Own, outcome: MoveOutcome.Installed, highestMove: move });
  disownTheRest(child, source, split);
  inherit(child, source, split);
  child.endBatch();
  return true;
}

function disownTheRest(child: StoreState, source: StoreState, { slots }: PendingSplit): void {
  const { filled, bytes } = source.slots.clearTotals(subtractSlots(ALL_SLOTS, slots));
  source.slots.writeMergedTotals(child.rows);
  child.unowned.open();
  child.unowned.markSlots(filled, bytes);
  child.unowned.markHistory(child.history.startAfter(source.history));
}

function inherit(child: StoreState, source: StoreState, { move, from, slots, level, inherited }: PendingSplit): void {
  const frozen = source.receipts.get(move)!;
  child.level = level;
  child.revision = frozen.revision;
  child.clockMs = frozen.clockMs;
  const totals = source.slots.rangeTotals(slots);
  if (totals.digest !== frozen.totals.digest) throw new CorruptStateError(`the slots of split ${move} have changed`);
  child.receipts.put(child.rows, move, { ...frozen, kind: 'install', totals });
  child.history.beginEntry(frozen.index, frozen.clockMs);
  recordArrival(child, { freeze: [from, frozen.index], inherited });
}
