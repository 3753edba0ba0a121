/**
 * The `page` command: imports a batch of records on the destination of a move. The first page starts the import.
 *
 * The higher revision wins, and a removal leaves a tombstone until the move ends. Pages can therefore arrive late,
 * twice or out of order and still produce the same slot.
 *
 *   body := move:f64 slots records    -- see ../format/record-list.ts
 */

import { DecodeError } from '../../../../raft/byte-reader.ts';
import {
  containsSlot,
  type MoveId,
  NO_SLOTS,
  type SlotRanges,
  type SlotResponse,
  SlotState,
} from '../../../../shardctrl/index.ts';
import { idempotencyExpires } from '../../../api/format/idempotency-codec.ts';
import { decodePageRecord, type PageItem } from '../../../api/format/page-codec.ts';
import { revisionOf } from '../../../api/format/record-codec.ts';
import { memoize } from '../../../api/memoize.ts';
import { defineCommand } from '../commands/definition.ts';
import { malformed, readSlots, TAG_AT, writeSlots } from '../format/command-fields.ts';
import { recordKey } from '../format/key-layout.ts';
import { type RecordList, readRecords, writeRecords } from '../format/record-list.ts';
import type { Malformed } from '../format/types.ts';
import { idempotencySubject, keySubject } from '../state/change-table.ts';
import {
  idempotencyPlace,
  idempotencyRowKeys,
  peekRecord,
  putIdempotency,
  putRecord,
  readIdempotency,
  removeIdempotency,
  removeRecord,
} from '../state/record-table.ts';
import type { StoreState } from '../state/store-state.ts';
import { checkPage } from './move-guards.ts';
import { checkSlots, resultOf, SLOT_RESULTS, startMove, stepSlots, type Verdict } from './slot-transitions.ts';

export interface PageCommand extends RecordList {
  readonly kind: 'page';
  readonly move: MoveId;
  /** All slots of the move, including those without a record in this page. */
  readonly slots: SlotRanges;
}

export const page = defineCommand<PageCommand, SlotResponse | Malformed>({
  kind: 'page',
  tag: 4,
  results: SLOT_RESULTS,
  addsData: true,
  write(writer, { move, slots, ...list }) {
    writeSlots(writer.f64(move), slots);
    writeRecords(writer, list);
  },
  read: (reader) => ({
    move: reader.count('move'),
    slots: readSlots(reader),
    ...readRecords(reader),
  }),
  claims: (state, command) => (verdictOf(state, command) === 'do' ? command.slots : NO_SLOTS),
  load: (state, command, pins) => pins.add(rowsToMerge(state, command)),
  apply(state, command) {
    const items = itemsOf(command);
    if (!Array.isArray(items)) return items;
    const { move, slots } = command;
    const verdict = verdictOf(state, command);
    if (verdict !== 'do') return resultOf(state, move, verdict);
    openImport(state, move, slots);
    for (const item of items) merge(state, item);
    return { kind: 'ok' };
  },
});

/** Between the sizes of a small record with and without compression. */
const RECORD_BYTES = 32;

/** Estimates the number of records in an encoded page without decoding it. Returns null for any other command. */
export const estimateRecords = (command: Buffer): number | null =>
  command[TAG_AT] === page.tag ? Math.ceil(command.length / RECORD_BYTES) : null;

const verdictOf = (state: StoreState, { move, slots }: PageCommand): Verdict =>
  checkSlots(state.slots.control, slots, (slot) => checkPage(state.slots.control, slot, move));

/** Validates all records up front, so that a malformed page imports nothing. */
function decodeItems({ records, slots }: PageCommand): PageItem[] | Malformed {
  try {
    return records.map((record) => {
      const item = decodePageRecord(record);
      if (!containsSlot(slots, item.slot)) throw new DecodeError('has a page record of a slot that is not in the move');
      return item;
    });
  } catch (error) {
    return malformed(error);
  }
}

const itemsOf = memoize(decodeItems);

/** Lists the rows that `merge` will read. */
function rowsToMerge({ importMarks, slots }: StoreState, command: PageCommand): Buffer[] {
  const items = itemsOf(command);
  const isNew = importMarks.rehearse((slot) => slots.control.state[slot] === SlotState.None);
  const rows: Buffer[] = [];
  for (const item of Array.isArray(items) ? items : []) {
    const isKey = item.kind === 'key' || item.idempotencyKey === '';
    const keys = isKey ? [recordKey(item.key)] : idempotencyRowKeys(item.key, item.idempotencyKey);
    if (item.kind === 'removed' || !isNew(item.slot, keys[0]!)) rows.push(...keys);
  }
  return rows;
}

function openImport(state: StoreState, move: MoveId, slots: SlotRanges): void {
  const { control } = state.slots;
  for (const [first, last] of slots) {
    control.eachRun(first, last + 1, (start, end) => {
      if (control.state[start] !== SlotState.None) return;
      stepSlots(state, [[start, end - 1]], startMove(SlotState.Importing, move));
      for (let slot = start; slot < end; slot++) state.importMarks.open(slot);
    });
  }
}

function merge(state: StoreState, item: PageItem): void {
  switch (item.kind) {
    case 'key':
      return mergeKey(state, item);
    case 'idempotency':
      return mergeIdempotency(state, item);
    case 'removed':
      return mergeRemoval(state, item);
  }
}

function mergeKey(state: StoreState, item: Extract<PageItem, { kind: 'key' }>): void {
  const { slot, key, row } = item;
  const rowKey = recordKey(key);
  const old = state.importMarks.isNew(slot, rowKey) ? undefined : peekRecord(state, key, rowKey);
  const revision = revisionOf(row);
  if (old !== undefined && revisionOf(old) >= revision) return;
  if (state.tombstones.revisionOf(slot, keySubject(key)) >= revision) return;
  putRecord(state, slot, key, rowKey, old, Buffer.from(row));
}

/** Idempotency records have no revision. An id is reused only after it has expired, so the later expiry is newer. */
function mergeIdempotency(state: StoreState, item: Extract<PageItem, { kind: 'idempotency' }>): void {
  const { slot, key, idempotencyKey, row } = item;
  const place = idempotencyPlace(slot, key, idempotencyKey);
  const old = state.importMarks.isNew(slot, place.rowKey) ? undefined : readIdempotency(state, place);
  const expiresMs = idempotencyExpires(row);
  if (old !== undefined && idempotencyExpires(old) >= expiresMs) return;
  if (state.tombstones.revisionOf(slot, idempotencySubject(key, idempotencyKey)) >= expiresMs) return;
  putIdempotency(state, place, old, Buffer.from(row));
}

function mergeRemoval(state: StoreState, item: Extract<PageItem, { kind: 'removed' }>): void {
  const { slot, key, idempotencyKey, revision } = item;
  if (idempotencyKey === '') {
    const rowKey = recordKey(key);
    const old = peekRecord(state, key, rowKey);
    if (old !== undefined && revisionOf(old) <= revision) removeRecord(state, slot, key, rowKey, old);
    state.tombstones.record(state.rows, slot, keySubject(key), revision);
    return;
  }
  const place = idempotencyPlace(slot, key, idempotencyKey);
  const old = readIdempotency(state, place);
  if (old !== undefined && idempotencyExpires(old) <= revision) removeIdempotency(state, place, old);
  state.tombstones.record(state.rows, slot, idempotencySubject(key, idempotencyKey), revision);
}
