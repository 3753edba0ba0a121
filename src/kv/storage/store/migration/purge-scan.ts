/**
 * Builds the `purge` commands of feature level 0 on the leader. All replicas adopt the totals computed here. A slot is
 * therefore purged only if its records add up to its totals, so that local corruption cannot spread.
 */
import type { EngineRow, StateEngine } from '../../../../raft/index.js';
import { eachSlot, type MoveId, type SlotRanges, slotOfKey } from '../../../../shardctrl/index.js';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.js';
import { subtractHash } from '../../../api/format/digest.js';
import {
  hashIdempotency,
  idempotencyExpires,
  idempotencyFault,
  parseIdempotencyId,
} from '../../../api/format/idempotency-codec.js';
import { expiresOf, hashRecord, headFault } from '../../../api/format/record-codec.js';
import {
  idempotencyStart,
  idOfIdempotencyRow,
  keyAfter,
  keyOfSlotIndex,
  recordKey,
  slotIndexKey,
} from '../format/key-layout.js';
import type { RecordTotals } from '../format/slot-totals.js';
import { recordsPerRead } from '../state/record-table.js';
import type { StoreState } from '../state/store-state.js';
import { mayPurge } from './move-guards.js';
import type { PurgeCommand, SlotPurge } from './purge-command.js';

const ROWS_PER_READ = 256;

/** Entries applied before construction must reach the engine before the first `next()`. */
export class PurgeScan {
  readonly #state: StoreState;
  readonly #move: MoveId;
  readonly #records: AsyncGenerator<SlotPurge, void>;

  constructor(state: StoreState, move: MoveId, slots: SlotRanges) {
    const { slots: table } = state;
    const purgeable = [...eachSlot(slots)].filter(
      (slot) => !table.isEmpty(slot) && mayPurge(table.control, slot, move),
    );
    this.#state = state;
    this.#move = move;
    this.#records = this.#verifiedRecords(new Map(purgeable.map((slot) => [slot, table.totalsOf(slot)])));
  }

  /**
   * Returns a command with up to `limit` records, or null at the end. Apply it before calling again. Rejects with
   * `CorruptStateError` if a record is corrupt or a slot does not match its totals.
   */
  async next(limit: number): Promise<PurgeCommand | null> {
    const parts: SlotPurge[] = [];
    for (let count = 0; count < limit; count++) {
      const { done, value } = await this.#records.next();
      if (done) break;
      parts.push(parts.at(-1)?.slot === value.slot ? join(parts.pop()!, value) : value);
    }
    return parts.length === 0 ? null : { kind: 'purge', move: this.#move, parts };
  }

  /** If another leader purges a slot meanwhile, the slot's digest makes the remaining commands no-ops. */
  async *#verifiedRecords(slots: ReadonlyMap<number, RecordTotals>): AsyncGenerator<SlotPurge, void> {
    const { engine, slots: table } = this.#state;
    for (const [slot, totals] of slots) {
      const isUnchanged = (): boolean =>
        mayPurge(table.control, slot, this.#move) && table.hasDigest(slot, totals.digest);
      try {
        await verifySlot(engine, slot, totals);
        if (isUnchanged()) yield* eachRecord(engine, slot, totals);
      } catch (error) {
        if (isUnchanged() || !(error instanceof CorruptStateError)) throw error;
      }
    }
  }
}

const join = (first: SlotPurge, second: SlotPurge): SlotPurge => ({
  ...first,
  remaining: second.remaining,
  keys: [...first.keys, ...second.keys],
  idempotency: [...first.idempotency, ...second.idempotency],
});

async function verifySlot(engine: StateEngine, slot: number, totals: RecordTotals): Promise<void> {
  let left = totals;
  for await (const { remaining } of eachRecord(engine, slot, totals)) left = remaining;
  if ([left.keys, left.bytes, left.idempotency, ...left.digest].some((value) => value !== 0))
    throw new CorruptStateError(`slot ${slot} has ${totals.keys - left.keys} keys, which do not match its totals`);
}

/** Yields one part per record, each of which applies after the one before. */
async function* eachRecord(engine: StateEngine, slot: number, totals: RecordTotals): AsyncGenerator<SlotPurge, void> {
  let remaining = totals;
  /** The record's hash must be in `hash` (see digest.ts). */
  const subtract = (count: 'keys' | 'idempotency', bytes: number): SlotPurge => {
    const { digest } = remaining;
    remaining = { ...remaining, [count]: remaining[count] - 1, bytes: remaining.bytes - bytes, digest: digest.slice() };
    subtractHash(remaining.digest, 0);
    return { slot, digest, remaining, keys: [], idempotency: [] };
  };
  for await (const index of pages(engine, slotIndexKey, slot, Math.min(ROWS_PER_READ, recordsPerRead(totals.bytes)))) {
    const keys = index.map(({ key }) => keyOfSlotIndex(key));
    for (const [i, row] of (await engine.getMany(keys.map(recordKey))).entries()) {
      const key = keys[i]!;
      if (row === undefined || slotOfKey(key) !== slot)
        throw new CorruptStateError(`slot ${slot}: slot index row has no record`);
      assertIntact(headFault(key, row));
      hashRecord(key, row);
      yield { ...subtract('keys', key.length + row.length), keys: [{ key, expiresMs: expiresOf(row) }] };
    }
  }
  if (totals.idempotency === 0) return;
  for await (const rows of pages(engine, idempotencyStart, slot, ROWS_PER_READ)) {
    for (const { key: rowKey, value: row } of rows) {
      const id = idOfIdempotencyRow(rowKey);
      assertIntact(idempotencyFault(id, row));
      const { key, token } = parseIdempotencyId(id);
      const idempotency = [{ key, idempotencyKey: token, expiresMs: idempotencyExpires(row) }];
      hashIdempotency(id, row);
      yield { ...subtract('idempotency', id.length + row.length), idempotency };
    }
  }
}

async function* pages(
  engine: StateEngine,
  startOf: (slot: number) => Buffer,
  slot: number,
  limit: number,
): AsyncGenerator<EngineRow[], void> {
  for (let gte = startOf(slot); ; ) {
    const rows = await engine.range({ gte, lt: startOf(slot + 1), limit });
    yield rows;
    if (rows.length < limit) return;
    gte = keyAfter(rows.at(-1)!.key);
  }
}

function assertIntact(fault: string | null): void {
  if (fault !== null) throw new CorruptStateError(fault);
}
