/**
 * Counts the bytes of keys and values under each quota's prefix, in the memory of one replica. A scan counts the stored
 * keys once, and every change to a key that it has passed adjusts the count. The counts are by slot, so that a move
 * needs no further scan. They are not replicated, and no command depends on them. See docs/design/quotas.md.
 */
import { compareBytes } from '../../../../raft/byte-reader.ts';
import type { ViewableRows, Work } from '../../../../raft/index.ts';
import { isLastPage } from '../../../../raft/sorted-rows.ts';
import { eachSlot, NO_QUOTAS, type Quota, type SlotRanges } from '../../../../shardctrl/index.ts';
import { prefixSuccessor } from '../../../api/data/key-range.ts';
import { PrefixIndex } from '../../../api/data/prefix-index.ts';
import { isReserved, RESERVED_START } from '../../../api/data/reserved-keys.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { headFault, slotOf, valueLengthOf } from '../../../api/format/record-codec.ts';
import { keyAfter, keyOfRecord, recordKey } from '../format/key-layout.ts';
import type { SlotTable } from './slot-table.ts';

const BLOCK_SLOTS = 256;

/** A number for each slot. Most slots belong to other shards, so memory is taken in blocks. */
class SlotSums {
  /** The last element of a block is the sum of the others. */
  readonly #blocks: (Float64Array | undefined)[] = [];

  add(slot: number, amount: number): void {
    const at = Math.floor(slot / BLOCK_SLOTS);
    this.#blocks[at] ??= new Float64Array(BLOCK_SLOTS + 1);
    const block = this.#blocks[at];
    block[slot % BLOCK_SLOTS]! += amount;
    block[BLOCK_SLOTS]! += amount;
  }

  clear(slots: SlotRanges): void {
    for (const slot of eachSlot(slots)) {
      const amount = this.#blocks[Math.floor(slot / BLOCK_SLOTS)]?.[slot % BLOCK_SLOTS];
      if (amount) this.add(slot, -amount);
    }
  }

  sum(slots: SlotRanges): number {
    let sum = 0;
    for (const [first, last] of slots) {
      for (let slot = first; slot <= last;) {
        const isWhole = slot % BLOCK_SLOTS === 0 && slot + BLOCK_SLOTS <= last + 1;
        sum += this.#blocks[Math.floor(slot / BLOCK_SLOTS)]?.[isWhole ? BLOCK_SLOTS : slot % BLOCK_SLOTS] ?? 0;
        slot += isWhole ? BLOCK_SLOTS : 1;
      }
    }
    return sum;
  }
}

interface Counter {
  readonly prefix: string;
  readonly startedMs: number;
  readonly sums: SlotSums;
  writtenBytes: number;
  /** The first key that the scan has not counted, or null once it has ended. */
  cursor: Buffer | null;
  /** While the scan reads a page, the changes from `cursor` on that the page does not show. */
  missed: { readonly key: Buffer; readonly slot: number; readonly bytes: number }[] | null;
}

/** One replica's count for one quota. The property names are part of the peer protocol. */
export interface QuotaCount {
  readonly prefix: string;
  /** In the served slots. Too low unless `isComplete`. */
  readonly bytes: number;
  readonly isComplete: boolean;
  /** What writes have added since `startedMs`, less what they have removed. It does not depend on the scan. */
  readonly writtenBytes: number;
  readonly startedMs: number;
}

const bytesOf = (key: Uint8Array, row: Buffer | undefined): number =>
  row === undefined ? 0 : key.length + valueLengthOf(row);

export class QuotaCounts {
  readonly #slots: SlotTable;
  #quotas = NO_QUOTAS;
  #counters: readonly Counter[] = [];
  /** Null without quotas. */
  #index: PrefixIndex<Counter> | null = null;
  /** The counters whose scans have not ended. They take turns, so that a small prefix does not wait for a large one. */
  #scanning: Counter[] = [];

  constructor(slots: SlotTable) {
    this.#slots = slots;
  }

  /** True if exactly these quotas are tracked, and all scans have ended. */
  isCurrent(quotas: readonly Quota[]): boolean {
    return quotas === this.#quotas && this.#scanning.length === 0;
  }

  /** Starts to count for new prefixes, and stops for those that have no quota anymore. */
  track(quotas: readonly Quota[], nowMs: number): void {
    if (quotas === this.#quotas) return;
    const known = new Map(this.#counters.map((counter) => [counter.prefix, counter]));
    const start = (prefix: string): Counter => ({
      prefix,
      startedMs: nowMs,
      sums: new SlotSums(),
      writtenBytes: 0,
      cursor: Buffer.from(prefix),
      missed: null,
    });
    this.#quotas = quotas;
    this.#counters = quotas.map(({ prefix }) => known.get(prefix) ?? start(prefix));
    this.#scanning = this.#counters.filter(({ cursor }) => cursor !== null);
    this.#index =
      quotas.length === 0 ? null : new PrefixIndex(this.#counters.map((each) => [Buffer.from(each.prefix), each]));
  }

  /** Call for every change of a record, with its rows before and after. */
  changed(slot: number, key: Uint8Array, before: Buffer | undefined, after: Buffer | undefined): void {
    if (this.#index === null || isReserved(key)) return;
    for (const counter of this.#index.matching(key)) {
      const bytes = bytesOf(key, after) - bytesOf(key, before);
      // A record that is being imported has been written on another shard.
      if (this.#slots.control.serves(slot)) counter.writtenBytes += bytes;
      if (counter.cursor === null || compareBytes(key, counter.cursor) < 0) counter.sums.add(slot, bytes);
      else counter.missed?.push({ key: Buffer.from(key), slot, bytes });
    }
  }

  /** Call when the records of the slots leave the state. */
  dropSlots(slots: SlotRanges): void {
    for (const counter of this.#counters) {
      counter.sums.clear(slots);
      counter.missed = null;
    }
  }

  /**
   * Counts the next page of one scan. Resolves to the work done, or to null if all scans have ended. Calls must not
   * overlap. Rejects with `CorruptStateError`.
   */
  async scan(rows: ViewableRows, step: Work): Promise<Work | null> {
    const counter = this.#scanning[0];
    if (counter === undefined) return null;
    const lt = recordKey(prefixSuccessor(Buffer.from(counter.prefix)) ?? RESERVED_START);
    const range = { gte: recordKey(counter.cursor!), lt, limit: step.rows, maxBytes: step.bytes };
    // The rows of a slot that has left remain until they are swept, but its totals are zero.
    const keysBySlot = this.#slots.keys.slice();
    const snapshot = rows.snapshotRange(range, false);
    counter.missed = [];
    const page = await snapshot.range(range).finally(() => snapshot.close());
    const work = { rows: page.length, bytes: page.reduce((sum, { value }) => sum + value.length, 0) };
    const missed = counter.missed as Counter['missed'];
    // Slots have left during the read, so the page is read again.
    if (missed === null) return work;
    for (const { key, value } of page) {
      const fault = headFault(keyOfRecord(key), value);
      if (fault !== null) throw new CorruptStateError(fault);
      if (keysBySlot[slotOf(value)]! > 0) counter.sums.add(slotOf(value), bytesOf(keyOfRecord(key), value));
    }
    const end = isLastPage(page, range) ? null : keyAfter(keyOfRecord(page.at(-1)!.key));
    for (const { key, slot, bytes } of missed) if (end === null || key.compare(end) < 0) counter.sums.add(slot, bytes);
    counter.cursor = end;
    counter.missed = null;
    this.#scanning = [...this.#scanning.filter((other) => other !== counter), ...(end === null ? [] : [counter])];
    return work;
  }

  counts(served: SlotRanges): QuotaCount[] {
    return this.#counters.map(({ prefix, sums, cursor, writtenBytes, startedMs }) => ({
      prefix,
      bytes: sums.sum(served),
      isComplete: cursor === null,
      writtenBytes,
      startedMs,
    }));
  }
}
