/**
 * The leader's half of a purge: reads what slots leave behind, unless its copy has (exported-records.ts), and says what each of them comes to without it.
 */
import type { EngineRow } from '../../../raft/index.js';
import {
  eachSlot,
  type MoveId,
  type SlotRange,
  type SlotRanges,
  slotOfKey,
  slotsOf,
} from '../../../shardctrl/index.js';
import type { PurgeCommand, SlotPurge } from '../format/commands.js';
import { CorruptStateError } from '../format/corrupt-state-error.js';
import { subtractSum } from '../format/digest.js';
import { idempotencyFault } from '../format/idempotency-codec.js';
import {
  after,
  idempotencyStart,
  keyOfSlotIndex,
  parsePlace,
  placeOfIdempotency,
  recordKey,
  slotIndexKey,
  slotOfIndex,
} from '../format/key-layout.js';
import { headFault } from '../format/record-codec.js';
import type { RecordSums } from '../format/slot-totals.js';
import {
  addIdempotency,
  addKey,
  addSums,
  type FoundRecords,
  noRecords,
  noSums,
  sameCounts,
  sameSums,
} from '../state/found-records.js';
import { recordsAtOnce } from '../state/record-table.js';
import type { StoreState } from '../state/store-state.js';
import { mayPurge } from './move-guards.js';

/** A slot of more records than go at once: how far it is. */
interface LargeSlot {
  readonly slot: number;
  /** Of one record in the middle. */
  readonly bytes: number;
  pass: 'keys' | 'idempotency';
  from: Buffer;
}

/** A large slot whose records a copy has read: what is left of them. */
interface KnownSlot {
  readonly slot: number;
  readonly pieces: FoundRecords[];
}

/** All records of one command are in memory at once. */
const BYTES_AT_ONCE = 1024 * 1024;
const NOTHING = Buffer.alloc(0);

/**
 * One way through the records of those of the slots whose records may go: given away (PURGING), or left over (NONE). When it has
 * begun, and before it is asked for anything, all that is applied by then must have reached the engine: whatever is applied
 * later shows by another digest of its slot, which is left alone then.
 *
 * Every replica will believe what is said here of a slot's sums. So a slot goes only if its records are all that the sums say:
 * where they are not, this replica is damaged, and nobody else.
 */
export class PurgePass {
  readonly #state: StoreState;
  readonly #move: MoveId;
  /** Ascending. */
  readonly #waiting: number[] = [];
  /** What the sums of slots are, once all commands of this pass have been applied. */
  readonly #sums = new Map<number, RecordSums>();
  /** The slot that is under way, where it does not go at once. */
  #large: LargeSlot | KnownSlot | null = null;

  constructor(state: StoreState, move: MoveId, slots: SlotRanges) {
    this.#state = state;
    this.#move = move;
    for (const slot of eachSlot(slots)) {
      if (state.slots.isEmpty(slot) || !mayPurge(state.slots.control, slot, move)) continue;
      this.#waiting.push(slot);
      this.#sums.set(slot, state.slots.sumsOf(slot));
    }
    this.#waiting.reverse();
  }

  /**
   * Up to `limit` records, to be proposed and applied before the next call; null: there are no more. Rejects with
   * `DamagedState` for a record that is not what was written, and where records are not those of the sums.
   */
  async next(limit: number): Promise<PurgeCommand | null> {
    for (;;) {
      const parts = await this.#nextParts(limit);
      if (parts.length > 0) return { kind: 'purge', move: this.#move, parts };
      if (this.#waiting.length === 0 && this.#large === null) return null;
    }
  }

  #nextParts(limit: number): SlotPurge[] | Promise<SlotPurge[]> {
    if (this.#large === null) return this.#wholeSlots(limit);
    return 'pieces' in this.#large ? this.#pieceOf(this.#large) : this.#partOf(this.#large, limit);
  }

  /** Empty: they have changed meanwhile; or the next one is large, and is begun. */
  async #wholeSlots(limit: number): Promise<SlotPurge[]> {
    const slots = this.#takeSlots(limit);
    const [first] = slots;
    if (first === undefined) return [];
    if (!fits(this.#sums.get(first)!, limit)) {
      await this.#beginLarge(first, limit);
      return [];
    }
    const found = new Map<number, FoundRecords>();
    for (const slot of slots) {
      const pieces = this.#exported(slot);
      if (pieces?.length === 1) found.set(slot, pieces[0]!);
    }
    for (const range of slotsOf(slots.filter((slot) => !found.has(slot)))) {
      const everything = Number.MAX_SAFE_INTEGER;
      await this.#readKeys(found, range, NOTHING, everything);
      await this.#readIdempotency(found, range, NOTHING, everything);
    }
    const parts: SlotPurge[] = [];
    for (const slot of slots) {
      if (!this.#isAsExpected(slot)) continue;
      const records = foundOf(found, slot);
      this.#mustBe(slot, records.sums);
      parts.push(this.#part(slot, records));
    }
    return parts;
  }

  /** Those that come next and go together; one alone may be larger. */
  #takeSlots(limit: number): number[] {
    const slots: number[] = [];
    const together = noSums();
    for (let slot = this.#waiting.at(-1); slot !== undefined; slot = this.#waiting.at(-1)) {
      if (this.#isAsExpected(slot)) {
        const { keys, bytes, idempotency } = this.#sums.get(slot)!;
        together.keys += keys;
        together.bytes += bytes;
        together.idempotency += idempotency;
        if (slots.length > 0 && !fits(together, limit)) break;
        slots.push(slot);
      }
      this.#waiting.pop();
    }
    return slots;
  }

  #exported(slot: number): FoundRecords[] | null {
    return this.#state.exported.take(slot, this.#sums.get(slot)!);
  }

  async #beginLarge(slot: number, limit: number): Promise<void> {
    const pieces = this.#exported(slot);
    if (pieces?.every(({ sums }) => sums.keys + sums.idempotency <= limit) === true) {
      this.#large = { slot, pieces };
      return;
    }
    const sums = this.#sums.get(slot)!;
    const bytes = sums.bytes / (sums.keys + sums.idempotency);
    if (await this.#isWhole(slot, bytes, limit)) this.#large = { slot, bytes, pass: 'keys', from: NOTHING };
  }

  #pieceOf({ slot, pieces }: KnownSlot): SlotPurge[] {
    const piece = this.#isAsExpected(slot) ? pieces.shift() : undefined;
    if (piece !== undefined) return [this.#part(slot, piece)];
    this.#large = null;
    return [];
  }

  /** Reads it through before the first of it goes. False: it has changed meanwhile. */
  async #isWhole(slot: number, bytes: number, limit: number): Promise<boolean> {
    const all = noSums();
    const whole: LargeSlot = { slot, bytes, pass: 'keys', from: NOTHING };
    for (;;) {
      const { found, next } = await this.#chunk(whole, limit);
      if (!this.#isAsExpected(slot)) return false;
      addSums(all, found.sums);
      if (next === null) break;
      Object.assign(whole, next);
    }
    this.#mustBe(slot, all);
    return true;
  }

  async #partOf(large: LargeSlot, limit: number): Promise<SlotPurge[]> {
    const { slot } = large;
    const { found, next } = await this.#chunk(large, limit);
    if (!this.#isAsExpected(slot)) {
      this.#large = null;
      return [];
    }
    if (next === null) this.#large = null;
    else Object.assign(large, next);
    return found.keys.length + found.idempotency.length === 0 ? [] : [this.#part(slot, found)];
  }

  #part(slot: number, { keys, idempotency, sums }: FoundRecords): SlotPurge {
    return { slot, digest: this.#sums.get(slot)!.digest, left: this.#leave(slot, sums), keys, idempotency };
  }

  /** `next` null: that was all of the slot. */
  async #chunk(
    { slot, bytes, pass, from }: LargeSlot,
    limit: number,
  ): Promise<{ readonly found: FoundRecords; readonly next: Pick<LargeSlot, 'pass' | 'from'> | null }> {
    const count = Math.max(1, Math.min(limit, Math.floor(BYTES_AT_ONCE / bytes)));
    const read = pass === 'keys' ? this.#readKeys : this.#readIdempotency;
    const found = new Map<number, FoundRecords>();
    const last = await read.call(this, found, [slot, slot], from, count);
    const next: Pick<LargeSlot, 'pass' | 'from'> | null =
      last !== null ? { pass, from: after(last) } : pass === 'keys' ? { pass: 'idempotency', from: NOTHING } : null;
    return { found: foundOf(found, slot), next };
  }

  // ------------------------------------------------------------------------------------------------------------ reading

  /** Resolves with the last row's key if there may be more. */
  async #readKeys(
    found: Map<number, FoundRecords>,
    range: SlotRange,
    from: Buffer,
    limit: number,
  ): Promise<Buffer | null> {
    const index = await this.#rows(slotIndexKey, range, from, limit);
    const atOnce = Math.min(index.length, recordsAtOnce(this.#state.slots.sums([range]).bytes));
    for (let i = 0; i < index.length; i += atOnce) await this.#readRecords(found, index.slice(i, i + atOnce));
    return index.length === limit ? index.at(-1)!.key : null;
  }

  async #readRecords(found: Map<number, FoundRecords>, index: readonly EngineRow[]): Promise<void> {
    const keys = index.map(({ key }) => keyOfSlotIndex(key));
    const rows = await this.#state.engine.getMany(keys.map(recordKey));
    for (const [i, key] of keys.entries()) {
      const slot = slotOfIndex(index[i]!.key);
      if (!this.#isAsExpected(slot)) continue;
      const row = rows[i];
      if (row === undefined || slotOfKey(key) !== slot)
        throw new CorruptStateError(`slot ${slot}: a row of the index names no record`);
      const fault = headFault(key, row);
      if (fault !== null) throw new CorruptStateError(fault);
      addKey(foundOf(found, slot), key, row);
    }
  }

  /** Resolves with the last row's key if there may be more. */
  async #readIdempotency(
    found: Map<number, FoundRecords>,
    range: SlotRange,
    from: Buffer,
    limit: number,
  ): Promise<Buffer | null> {
    const rows = await this.#rows(idempotencyStart, range, from, limit);
    for (const { key: rowKey, value } of rows) {
      const place = placeOfIdempotency(rowKey);
      const parsed = parsePlace(place);
      if (!this.#isAsExpected(parsed.slot)) continue;
      const fault = idempotencyFault(place, value);
      if (fault !== null) throw new CorruptStateError(fault);
      addIdempotency(foundOf(found, parsed.slot), place, parsed, value);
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

  // ------------------------------------------------------------------------------------------------------------ judging

  /** False: somebody else has purged it, or something else has begun with it since. */
  #isAsExpected(slot: number): boolean {
    const { slots } = this.#state;
    return mayPurge(slots.control, slot, this.#move) && slots.hasDigest(slot, this.#sums.get(slot)!.digest);
  }

  #mustBe(slot: number, read: RecordSums): void {
    const due = this.#sums.get(slot)!;
    if (sameSums(read, due)) return;
    throw new CorruptStateError(
      `slot ${slot} has ${read.keys} keys and ${read.idempotency} idempotency records, of ${read.bytes} bytes; its sums say ${due.keys}, ${due.idempotency} and ${due.bytes}${sameCounts(read, due) ? ', and others' : ''}`,
    );
  }

  /** What is left of the slot without these. */
  #leave(slot: number, gone: RecordSums): RecordSums {
    const before = this.#sums.get(slot)!;
    const digest = before.digest.slice();
    subtractSum(digest, gone.digest, 0);
    const left: RecordSums = {
      keys: before.keys - gone.keys,
      bytes: before.bytes - gone.bytes,
      idempotency: before.idempotency - gone.idempotency,
      digest,
    };
    this.#sums.set(slot, left);
    return left;
  }
}

const fits = ({ keys, bytes, idempotency }: RecordSums, limit: number): boolean =>
  keys + idempotency <= limit && bytes <= BYTES_AT_ONCE;

function foundOf(found: Map<number, FoundRecords>, slot: number): FoundRecords {
  let one = found.get(slot);
  if (one === undefined) {
    one = noRecords();
    found.set(slot, one);
  }
  return one;
}
