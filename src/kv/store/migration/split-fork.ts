/**
 * Turns a checkpoint of a split's source into the first state of the new shard. The checkpoint can be of any index
 * between `split` and `delete`, so the result may depend only on what cannot change in between: the frozen slots, the
 * receipt and the pending split. No record is read or written.
 */
import type { Fork, StateEngine, StateRows } from '../../../raft/index.js';
import { ALL_SLOTS, eachSlot, type MoveId, MoveOutcome, SlotState, subtractSlots } from '../../../shardctrl/index.js';
import { CorruptStateError } from '../format/corrupt-state-error.js';
import { splitKey, Table } from '../format/key-layout.js';
import type { PendingSplit } from '../state/pending-splits.js';
import { tableRows } from '../state/slot-table.js';
import { StoreState } from '../state/store-state.js';
import { recordArrival, stepSlots } from './slot-transitions.js';

/** Too large to rewrite. The new shard keeps their rows, and marks those that are not its own for cleanup. */
const KEPT_TABLES: ReadonlySet<Table> = new Set([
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
  const source = await StoreState.open(engine, rows);
  const split = source.splits.get(splitKey(move));
  if (split === undefined) return false;
  const dropped = Object.values(Table).filter((table) => !KEPT_TABLES.has(table));
  for (const { key } of (await Promise.all(dropped.map((table) => tableRows(engine, table)))).flat()) rows.delete(key);
  const child = new StoreState(engine, rows);
  disownTheRest(child, source, split);
  inherit(child, source, split);
  child.endBatch();
  return true;
}

function disownTheRest(child: StoreState, source: StoreState, { slots }: PendingSplit): void {
  const others = subtractSlots(ALL_SLOTS, slots);
  const filled = [...eachSlot(others)].filter((slot) => !source.slots.isEmpty(slot));
  child.unowned.open();
  child.unowned.markSlots(filled, source.slots.rangeTotals(others).bytes);
  child.unowned.markHistory(child.history.startAfter(source.history));
}

function inherit(child: StoreState, source: StoreState, { move, from, slots, inherited }: PendingSplit): void {
  const frozen = source.receipts.get(move)!;
  child.level = source.level;
  child.revision = frozen.revision;
  child.clockMs = frozen.clockMs;
  stepSlots(child, slots, { state: SlotState.Own, outcome: MoveOutcome.Installed, highestMove: move });
  for (const slot of eachSlot(slots)) {
    if (!source.slots.isEmpty(slot)) child.slots.setTotals(slot, source.slots.totalsOf(slot));
  }
  const sums = child.slots.rangeTotals(slots);
  if (sums.digest !== frozen.sums.digest) throw new CorruptStateError(`the slots of split ${move} have changed`);
  child.receipts.put(child.rows, move, { ...frozen, kind: 'install', sums });
  child.history.beginEntry(frozen.index, frozen.clockMs);
  recordArrival(child, { freeze: [from, frozen.index], inherited });
}
