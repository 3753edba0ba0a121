/** Builds `purge` commands on the leader, from the export cache or by reading the slots' records. */
import type { EngineRow } from '../../../raft/index.js';
import {
  eachSlot,
  type MoveId,
  type SlotRange,
  type SlotRanges,
  slotOfKey,
  slotsOf,
} from '../../../shardctrl/index.js';
import { CorruptStateError } from '../format/corrupt-state-error.js';
import { subtractSum } from '../format/digest.js';
import { idempotencyFault } from '../format/idempotency-codec.js';
import {
  idempotencyStart,
  idOfIdempotencyRow,
  keyAfter,
  keyOfSlotIndex,
  parseIdempotencyId,
  recordKey,
  slotIndexKey,
  slotOfIndex,
} from '../format/key-layout.js';
import { headFault } from '../format/record-codec.js';
import type { RecordTotals } from '../format/slot-totals.js';
import {
  addIdempotency,
  addKey,
  addTotals,
  emptyBatch,
  emptyTotals,
  type PurgeBatch,
  sameCounts,
  sameTotals,
} from '../state/purge-batch.js';
import { recordsPerRead } from '../state/record-table.js';
import type { StoreState } from '../state/store-state.js';
import { mayPurge } from './move-guards.js';
import type { PurgeCommand, SlotPurge } from './purge-command.js';

/** The scan position in a slot that needs several commands. */
interface LargeSlot {
  readonly slot: number;
  /** The average record size. */
  readonly bytes: number;
  pass: 'keys' | 'idempotency';
  from: Buffer;
}

/** The remaining batches of a large slot found in the export cache. */
interface CachedSlot {
  readonly slot: number;
  readonly batches: PurgeBatch[];
}

/** Bounds the record data read for one command. */
const BATCH_BYTES_MAX = 1024 * 1024;
const EMPTY = Buffer.alloc(0);

/**
 * One scan over the purgeable slots among `slots`. Entries applied before construction must reach the engine before the
 * first `next()`. A slot that changes later has a different digest and is skipped.
 *
 * All replicas adopt the totals computed here. A slot is therefore purged only if its records add up to its totals, so
 * that local corruption cannot spread.
 */
export class PurgeScan {
  readonly #state: StoreState;
  readonly #move: MoveId;
  /** A stack with the lowest slot on top. */
  readonly #pending: number[] = [];
  /** Each slot's totals after the commands returned so far. */
  readonly #totals = new Map<number, RecordTotals>();
  /** The large slot in progress. */
  #large: LargeSlot | CachedSlot | null = null;

  constructor(state: StoreState, move: MoveId, slots: SlotRanges) {
    this.#state = state;
    this.#move = move;
    for (const slot of eachSlot(slots)) {
      if (state.slots.isEmpty(slot) || !mayPurge(state.slots.control, slot, move)) continue;
      this.#pending.push(slot);
      this.#totals.set(slot, state.slots.totalsOf(slot));
    }
    this.#pending.reverse();
  }

  /**
   * Returns a command with up to `limit` records, or null at the end. Apply it before calling again. Rejects with
   * `CorruptStateError` if a record is corrupt or a slot does not match its totals.
   */
  async next(limit: number): Promise<PurgeCommand | null> {
    for (;;) {
      const parts = await this.#nextParts(limit);
      if (parts.length > 0) return { kind: 'purge', move: this.#move, parts };
      if (this.#pending.length === 0 && this.#large === null) return null;
    }
  }

  #nextParts(limit: number): SlotPurge[] | Promise<SlotPurge[]> {
    if (this.#large === null) return this.#wholeSlots(limit);
    return 'batches' in this.#large ? this.#nextCachedPart(this.#large) : this.#nextScannedPart(this.#large, limit);
  }

  /** Returns no parts if the next slots have changed, or if it started on a large slot instead. */
  async #wholeSlots(limit: number): Promise<SlotPurge[]> {
    const slots = this.#takeSlots(limit);
    const [first] = slots;
    if (first === undefined) return [];
    if (!fits(this.#totals.get(first)!, limit)) {
      await this.#beginLarge(first, limit);
      return [];
    }
    const found = new Map<number, PurgeBatch>();
    for (const slot of slots) {
      const batches = this.#takeCached(slot);
      if (batches?.length === 1) found.set(slot, batches[0]!);
    }
    for (const range of slotsOf(slots.filter((slot) => !found.has(slot)))) {
      const everything = Number.MAX_SAFE_INTEGER;
      await this.#readKeys(found, range, EMPTY, everything);
      await this.#readIdempotency(found, range, EMPTY, everything);
    }
    const parts: SlotPurge[] = [];
    for (const slot of slots) {
      if (!this.#isUnchanged(slot)) continue;
      const records = batchFor(found, slot);
      this.#assertTotals(slot, records.totals);
      parts.push(this.#part(slot, records));
    }
    return parts;
  }

  /** Takes as many slots as fit in one command, and at least one. */
  #takeSlots(limit: number): number[] {
    const slots: number[] = [];
    const together = emptyTotals();
    for (let slot = this.#pending.at(-1); slot !== undefined; slot = this.#pending.at(-1)) {
      if (this.#isUnchanged(slot)) {
        const { keys, bytes, idempotency } = this.#totals.get(slot)!;
        together.keys += keys;
        together.bytes += bytes;
        together.idempotency += idempotency;
        if (slots.length > 0 && !fits(together, limit)) break;
        slots.push(slot);
      }
      this.#pending.pop();
    }
    return slots;
  }

  #takeCached(slot: number): PurgeBatch[] | null {
    return this.#state.exported.take(slot, this.#totals.get(slot)!);
  }

  async #beginLarge(slot: number, limit: number): Promise<void> {
    const batches = this.#takeCached(slot);
    if (batches?.every(({ totals }) => totals.keys + totals.idempotency <= limit) === true) {
      this.#large = { slot, batches };
      return;
    }
    const totals = this.#totals.get(slot)!;
    const bytes = totals.bytes / (totals.keys + totals.idempotency);
    if (await this.#verifyLargeSlot(slot, bytes, limit)) this.#large = { slot, bytes, pass: 'keys', from: EMPTY };
  }

  #nextCachedPart({ slot, batches }: CachedSlot): SlotPurge[] {
    const batch = this.#isUnchanged(slot) ? batches.shift() : undefined;
    if (batch !== undefined) return [this.#part(slot, batch)];
    this.#large = null;
    return [];
  }

  /** Checks a slot against its totals before any of it is deleted. Returns false if the slot changed meanwhile. */
  async #verifyLargeSlot(slot: number, bytes: number, limit: number): Promise<boolean> {
    const all = emptyTotals();
    const whole: LargeSlot = { slot, bytes, pass: 'keys', from: EMPTY };
    for (;;) {
      const { found, next } = await this.#chunk(whole, limit);
      if (!this.#isUnchanged(slot)) return false;
      addTotals(all, found.totals);
      if (next === null) break;
      Object.assign(whole, next);
    }
    this.#assertTotals(slot, all);
    return true;
  }

  async #nextScannedPart(large: LargeSlot, limit: number): Promise<SlotPurge[]> {
    const { slot } = large;
    const { found, next } = await this.#chunk(large, limit);
    if (!this.#isUnchanged(slot)) {
      this.#large = null;
      return [];
    }
    if (next === null) this.#large = null;
    else Object.assign(large, next);
    return found.keys.length + found.idempotency.length === 0 ? [] : [this.#part(slot, found)];
  }

  #part(slot: number, { keys, idempotency, totals }: PurgeBatch): SlotPurge {
    return { slot, digest: this.#totals.get(slot)!.digest, remaining: this.#subtract(slot, totals), keys, idempotency };
  }

  /** Reads part of a large slot. `next` is null at its end. */
  async #chunk(
    { slot, bytes, pass, from }: LargeSlot,
    limit: number,
  ): Promise<{ readonly found: PurgeBatch; readonly next: Pick<LargeSlot, 'pass' | 'from'> | null }> {
    const count = Math.max(1, Math.min(limit, Math.floor(BATCH_BYTES_MAX / bytes)));
    const read = pass === 'keys' ? this.#readKeys : this.#readIdempotency;
    const found = new Map<number, PurgeBatch>();
    const last = await read.call(this, found, [slot, slot], from, count);
    const next: Pick<LargeSlot, 'pass' | 'from'> | null =
      last !== null ? { pass, from: keyAfter(last) } : pass === 'keys' ? { pass: 'idempotency', from: EMPTY } : null;
    return { found: batchFor(found, slot), next };
  }

  /** Adds records to `found`. Returns the last row key if there may be more. */
  async #readKeys(
    found: Map<number, PurgeBatch>,
    range: SlotRange,
    from: Buffer,
    limit: number,
  ): Promise<Buffer | null> {
    const index = await this.#rows(slotIndexKey, range, from, limit);
    const perRead = Math.min(index.length, recordsPerRead(this.#state.slots.rangeTotals([range]).bytes));
    for (let i = 0; i < index.length; i += perRead) await this.#readRecords(found, index.slice(i, i + perRead));
    return index.length === limit ? index.at(-1)!.key : null;
  }

  async #readRecords(found: Map<number, PurgeBatch>, index: readonly EngineRow[]): Promise<void> {
    const keys = index.map(({ key }) => keyOfSlotIndex(key));
    const rows = await this.#state.engine.getMany(keys.map(recordKey));
    for (const [i, key] of keys.entries()) {
      const slot = slotOfIndex(index[i]!.key);
      if (!this.#isUnchanged(slot)) continue;
      const row = rows[i];
      if (row === undefined || slotOfKey(key) !== slot)
        throw new CorruptStateError(`slot ${slot}: slot index row has no record`);
      const fault = headFault(key, row);
      if (fault !== null) throw new CorruptStateError(fault);
      addKey(batchFor(found, slot), key, row);
    }
  }

  /** Like `#readKeys`, for idempotency records. */
  async #readIdempotency(
    found: Map<number, PurgeBatch>,
    range: SlotRange,
    from: Buffer,
    limit: number,
  ): Promise<Buffer | null> {
    const rows = await this.#rows(idempotencyStart, range, from, limit);
    for (const { key: rowKey, value } of rows) {
      const id = idOfIdempotencyRow(rowKey);
      const parsed = parseIdempotencyId(id);
      if (!this.#isUnchanged(parsed.slot)) continue;
      const fault = idempotencyFault(id, value);
      if (fault !== null) throw new CorruptStateError(fault);
      addIdempotency(batchFor(found, parsed.slot), id, parsed, value);
    }
    return rows.length === limit ? rows.at(-1)!.key : null;
  }

  #rows(
    startOf: (slot: number) => Buffer,
    [first, last]: SlotRange,
    from: Buffer,
    limit: number,
  ): Promise<EngineRow[]> {
    const start = startOf(first);
    const gte = from.compare(start) > 0 ? from : start;
    return this.#state.engine.range({ gte, lt: startOf(last + 1), limit });
  }

  /** False if another leader has purged the slot or a new move has started on it. */
  #isUnchanged(slot: number): boolean {
    const { slots } = this.#state;
    return mayPurge(slots.control, slot, this.#move) && slots.hasDigest(slot, this.#totals.get(slot)!.digest);
  }

  #assertTotals(slot: number, read: RecordTotals): void {
    const expected = this.#totals.get(slot)!;
    if (sameTotals(read, expected)) return;
    throw new CorruptStateError(
      `slot ${slot} has ${read.keys} keys, ${read.idempotency} idempotency records and ${read.bytes} bytes; ` +
        `expected ${expected.keys}, ${expected.idempotency} and ${expected.bytes}` +
        (sameCounts(read, expected) ? ' with a different digest' : ''),
    );
  }

  /** Subtracts `purged` from the slot's totals and returns the remainder. */
  #subtract(slot: number, purged: RecordTotals): RecordTotals {
    const before = this.#totals.get(slot)!;
    const digest = before.digest.slice();
    subtractSum(digest, purged.digest, 0);
    const left: RecordTotals = {
      keys: before.keys - purged.keys,
      bytes: before.bytes - purged.bytes,
      idempotency: before.idempotency - purged.idempotency,
      digest,
    };
    this.#totals.set(slot, left);
    return left;
  }
}

const fits = ({ keys, bytes, idempotency }: RecordTotals, limit: number): boolean =>
  keys + idempotency <= limit && bytes <= BATCH_BYTES_MAX;

function batchFor(found: Map<number, PurgeBatch>, slot: number): PurgeBatch {
  let batch = found.get(slot);
  if (batch === undefined) {
    batch = emptyBatch();
    found.set(slot, batch);
  }
  return batch;
}
