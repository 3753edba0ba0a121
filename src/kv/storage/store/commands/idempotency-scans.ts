/** The two background scans of a shard's idempotency records: one fills the filter, and one finds expired records. */

import type { EngineRow, ThrottledJob, ViewableRows } from '../../../../raft/index.ts';
import { isLastPage } from '../../../../raft/sorted-rows.ts';
import { SLOT_COUNT } from '../../../../shardctrl/index.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import {
  type IdempotencyId,
  idempotencyExpires,
  idempotencyFault,
  parseIdempotencyId,
} from '../../../api/format/idempotency-codec.ts';
import { idempotencyStart, idOfIdempotencyRow, keyAfter, Table, tableStart } from '../format/key-layout.ts';
import { unpack } from '../state/packs.ts';
import type { StoreState } from '../state/store-state.ts';

/** An expired record is deleted within this time. */
export const IDEMPOTENCY_SWEEP_MS = 300_000;
const SWEEP_ROWS = 512;
const SWEEP_BYTES = 256 * 1024;

/** Throws `CorruptStateError`. */
function decodeRow({ key, value }: EngineRow): IdempotencyId & { readonly expiresMs: number } {
  const id = idOfIdempotencyRow(key);
  const fault = idempotencyFault(id, value);
  if (fault !== null) throw new CorruptStateError(fault);
  const { slot, key: userKey, idempotencyKey } = parseIdempotencyId(id);
  return { slot, key: userKey, idempotencyKey, expiresMs: idempotencyExpires(value) };
}

/** Adds all stored records to the filter. Only one call may run at a time. Rejects with `CorruptStateError`. */
export async function rebuildFilter(state: StoreState, rows: ViewableRows, job: ThrottledJob): Promise<void> {
  const { idempotencyFilter: filter, slots } = state;
  // Only slots whose totals count idempotency records matter. Rows in other slots are left over from a move, and are
  // deleted before the shard can own the slot again.
  const hasRecords = Uint8Array.from(slots.idempotency, (count) => Number(count > 0));
  const isCounted = (slot: number): boolean => hasRecords[slot] === 1;
  const { eras } = state.departures;
  const snapshot = rows.snapshotRange({ gte: idempotencyStart(0), lt: tableStart(Table.Pack + 1) }, false);
  let missing = slots.idempotencyRecords;

  async function add(from: Buffer, lt: Buffer, recordsOf: (page: EngineRow[]) => EngineRow[]): Promise<void> {
    for (let gte = from; ;) {
      const part = { gte, lt, limit: job.step.rows, maxBytes: job.step.bytes };
      const page = await snapshot.range(part);
      for (const row of recordsOf(page)) {
        const { key, idempotencyKey, expiresMs } = decodeRow(row);
        filter.add(key, idempotencyKey, expiresMs);
        missing--;
      }
      if (isLastPage(page, part)) return;
      gte = keyAfter(page.at(-1)!.key);
      await job.pace({ rows: page.length, bytes: page.reduce((sum, { value }) => sum + value.length, 0) });
    }
  }

  filter.beginRebuild();
  try {
    const [first, end] = [Math.max(0, hasRecords.indexOf(1)), hasRecords.lastIndexOf(1) + 1];
    await add(idempotencyStart(first), idempotencyStart(end), (page) =>
      page.filter(({ key }) => isCounted(key.readUInt16BE(1))),
    );
    await add(tableStart(Table.Pack), tableStart(Table.Pack + 1), (page) => page.flatMap((pack) => unpack(pack, eras)));
  } finally {
    await snapshot.close();
  }
  if (missing !== 0) throw new CorruptStateError('the idempotency records do not match the slot totals');
  filter.endRebuild();
}

/** Converts a time to a position of the sweep: the number of slots visited since time 0, over all passes. */
const stepAt = (timeMs: number): number => Math.floor((timeMs / IDEMPOTENCY_SWEEP_MS) * SLOT_COUNT);

/**
 * Finds expired records without an index, which would cost every write a second row. It visits each slot once in
 * `IDEMPOTENCY_SWEEP_MS`. The slot follows from the time, so the work is spread evenly and a new leader continues where
 * the last one stopped. Local to this process.
 */
export class IdempotencySweep {
  /** The result of `stepAt` for the next slot to visit. */
  #step: number | null = null;
  /** Where to continue within that slot. */
  #from: Buffer | null = null;

  /** Skips the slots that cannot have an expired record. Returns true if one is left to visit by `nowMs`. */
  isDue({ idempotencyFilter, slots, clockMs }: StoreState, nowMs: number): boolean {
    const { earliestMs } = idempotencyFilter;
    if (earliestMs > nowMs) return false;
    const last = stepAt(nowMs);
    // A replica that has not led recently starts at the time of the last log entry, because the previous leader has
    // swept up to there.
    const isCurrent = this.#step !== null && this.#step > stepAt(clockMs) - SLOT_COUNT;
    let step = Math.max(isCurrent ? this.#step! : stepAt(clockMs), stepAt(earliestMs), last + 1 - SLOT_COUNT);
    const hasWork = (slot: number): boolean => slots.idempotency[slot]! > 0 && slots.control.serves(slot);
    while (step <= last && !hasWork(step % SLOT_COUNT)) step++;
    if (step !== this.#step) this.#from = null;
    this.#step = step;
    return step <= last;
  }

  /** Returns up to `limit` expired records. Those that the caller fails to delete are found on the next visit. */
  async next(state: StoreState, nowMs: number, limit: number): Promise<IdempotencyId[]> {
    const expired: IdempotencyId[] = [];
    while (expired.length < limit && this.isDue(state, nowMs)) {
      const step = this.#step!;
      const slot = step % SLOT_COUNT;
      const end = Math.min(SLOT_COUNT, slot + 1 + stepAt(nowMs) - step);
      const range = { gte: this.#from ?? idempotencyStart(slot), lt: idempotencyStart(end) };
      const page = await state.engine.range({ ...range, limit: SWEEP_ROWS, maxBytes: SWEEP_BYTES });
      this.#step = step + end - slot;
      this.#from = null;
      for (const row of page) {
        const record = decodeRow(row);
        if (record.expiresMs <= nowMs && state.slots.control.serves(record.slot)) expired.push(record);
        this.#step = step + record.slot - slot;
        this.#from = keyAfter(row.key);
        if (expired.length === limit) break;
      }
    }
    return expired;
  }
}
