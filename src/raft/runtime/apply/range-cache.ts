/**
 * Caches ranges of rows that have been scanned. Reading one from the engine costs an iterator, a thread switch and two
 * native buffers per row, which is several times as much as everything else that a short scan does.
 *
 * A block holds all rows of a key interval in one buffer. It is never modified, because readers get views into it. A
 * write to its interval replaces the buffer, or drops the block if it is written more often than read.
 *
 *   row := key_length:u16 key value
 */
import { compareBytes } from '../../byte-reader.ts';
import type { EngineRange, EngineRow } from '../../ports.ts';
import { isLastPage, nameOf } from '../../sorted-rows.ts';

/** A write copies the whole block of its row, so blocks are small. Of a larger row, only the head is cached. */
const BLOCK_BYTES = 8 * 1024;
const BLOCK_OVERHEAD_BYTES = 512;
/**
 * Caps the pool to protect the JavaScript heap: the start and end keys of blocks are strings, so a cache full of empty
 * ranges would live entirely on the heap.
 */
const MAX_POOL_BYTES = 256 * 1024 * 1024;
const MAX_WRITES_PER_READ = 8;
/** A second deletion suggests that the rows have been read in order to delete them all. */
const WRITES_PER_DELETION = 5;
const READ_AHEAD_BYTES = 4 * BLOCK_BYTES;
/**
 * A full cache stores the result of only one read in this many. Otherwise a scan of all keys would evict every useful
 * block, and spend time on copying rows that are never read again.
 */
const ADMIT_EVERY = 8;
/** A read that overlaps more writes is not cached. */
const MAX_CONCURRENT_WRITES = 1_024;

/** Keys are Latin-1 strings here, which compare in byte order. */
interface Block {
  readonly from: string;
  to: string;
  readonly owner: RangeCache;
  /** The length to which large values are cut. Infinite if all rows are whole. */
  readonly headBytes: number;
  data: Buffer;
  /** The offset of each row, and then the end of the last. */
  offsets: number[];
  writesSinceRead: number;
  wasRead: boolean;
}

const sizeOf = ({ from, to, data, offsets }: Block): number =>
  BLOCK_OVERHEAD_BYTES + from.length + to.length + data.length + 8 * offsets.length;

const isLarge = (key: Uint8Array, value: Uint8Array): boolean => key.length + value.length > BLOCK_BYTES;

/** Compares a key with the name of another. Making a name of every written key would cost more. */
function isBefore(key: Uint8Array, name: string): boolean {
  const length = Math.min(key.length, name.length);
  for (let i = 0; i < length; i++) if (key[i] !== name.charCodeAt(i)) return key[i]! < name.charCodeAt(i);
  return key.length < name.length;
}

const isBetween = (key: Uint8Array, from: string, to: string): boolean => !isBefore(key, from) && isBefore(key, to);

/** The memory that the range caches of a node share. Evicts in order of age, with a second chance (CLOCK). */
export class BlockPool {
  readonly #maxBytes: number;
  readonly #blocks = new Set<Block>();
  #bytes = 0;
  #offered = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = Math.min(maxBytes, MAX_POOL_BYTES);
  }

  get hasRoom(): boolean {
    return this.#bytes < 0.9 * this.#maxBytes;
  }

  admits(): boolean {
    return this.#maxBytes > 0 && (this.hasRoom || ++this.#offered % ADMIT_EVERY === 0);
  }

  add(block: Block): void {
    this.#blocks.add(block);
    this.#bytes += sizeOf(block);
  }

  delete(block: Block): void {
    this.#blocks.delete(block);
    this.#bytes -= sizeOf(block);
  }

  evict(): void {
    if (this.#bytes <= this.#maxBytes) return;
    for (const block of this.#blocks) {
      if (block.wasRead) {
        block.wasRead = false;
        this.#blocks.delete(block);
        this.#blocks.add(block);
      } else block.owner.drop(block);
      if (this.#bytes <= this.#maxBytes) return;
    }
  }
}

/** The cached ranges of one engine, including the changes that have not reached it. */
export class RangeCache {
  readonly #pool: BlockPool;
  /** Disjoint and in order. */
  readonly #blocks: Block[] = [];
  /** The reads in flight, with the keys that were written in their ranges meanwhile. */
  #fills: { readonly from: string; readonly to: string; readonly written: string[] }[] = [];

  constructor(pool: BlockPool) {
    this.#pool = pool;
  }

  /** Returns null unless the cache has everything that the range and its limits ask for. */
  read(range: EngineRange): EngineRow[] | null {
    const { gte, lt, limit = Infinity, maxBytes = Infinity, headBytes = Infinity, reverse = false } = range;
    const [from, to] = [nameOf(gte), nameOf(lt)];
    const rows: EngineRow[] = [];
    let bytes = 0;
    let at = reverse ? this.#firstWhere((block) => block.to >= to) : this.#firstWhere((block) => block.to > from);
    for (let reached = reverse ? to : from; reverse ? reached > from : reached < to; at += reverse ? -1 : 1) {
      const block = this.#blocks[at];
      if (block === undefined || (reverse ? block.from >= reached || block.to < reached : block.from > reached))
        return null;
      if (block.headBytes < headBytes) return null;
      block.wasRead = true;
      block.writesSinceRead = 0;
      const first = block.from < from ? firstRowFrom(block, gte) : 0;
      const end = block.to > to ? firstRowFrom(block, lt) : block.offsets.length - 1;
      for (let i = first; i < end; i++) {
        if (rows.length >= limit || bytes >= maxBytes) return rows;
        const row = rowAt(block, reverse ? end - 1 - (i - first) : i);
        rows.push(row);
        bytes += row.key.length + row.value.length;
      }
      if (rows.length >= limit || bytes >= maxBytes) return rows;
      reached = reverse ? block.from : block.to;
    }
    return rows;
  }

  /** Returns the end of a cached interval without rows that begins at `key`, or null if there is none. */
  endOfGap(key: Uint8Array): Buffer | null {
    const name = nameOf(key);
    const block = this.#blocks[this.#firstWhere(({ to }) => to > name)];
    return block?.data.length === 0 && block.from <= name ? Buffer.from(block.to, 'latin1') : null;
  }

  /**
   * Returns the rows after `range` that are worth reading with it, if any. A range that is partly cached shows that its
   * neighbourhood is scanned with varying bounds. Such scans would leave many small gaps, each of which costs an iterator.
   */
  readAheadOf({ gte, lt, headBytes, reverse }: EngineRange): EngineRange | null {
    if (reverse || !this.#pool.hasRoom) return null;
    const [from, to] = [nameOf(gte), nameOf(lt)];
    const next = this.#firstWhere((block) => block.to > to);
    const end = this.#blocks[next]?.from;
    if (end === undefined || end <= to || next === 0 || this.#blocks[next - 1]!.to <= from) return null;
    return { gte: lt, lt: Buffer.from(end, 'latin1'), maxBytes: READ_AHEAD_BYTES, headBytes };
  }

  /**
   * Call at the instant of a snapshot. `add` takes each part of `range` that was read from it, with its rows. `end`
   * must follow.
   */
  beginFill(range: EngineRange): { add(part: EngineRange, rows: readonly EngineRow[]): void; end(): void } {
    const fill = { from: nameOf(range.gte), to: nameOf(range.lt), written: [] as string[] };
    this.#fills.push(fill);
    return {
      add: (part, rows) => {
        if (!this.#fills.includes(fill) || fill.written.length >= MAX_CONCURRENT_WRITES) return;
        if (!this.#pool.admits()) return;
        const headBytes = rows.some(({ key, value }) => isLarge(key, value)) ? part.headBytes : Infinity;
        if (headBytes === undefined) return;
        const last = isLastPage(rows, part) ? null : nameOf(rows.at(-1)!.key);
        const from = last !== null && part.reverse ? last : nameOf(part.gte);
        const to = last !== null && !part.reverse ? `${last}\0` : nameOf(part.lt);
        if (from >= to || fill.written.some((name) => name >= from && name < to)) return;
        const kept =
          headBytes === Infinity ? rows : rows.map(({ key, value }) => ({ key, value: value.subarray(0, headBytes) }));
        this.#insert(from, to, part.reverse ? kept.toReversed() : kept, headBytes);
      },
      end: () => {
        this.#fills = this.#fills.filter((other) => other !== fill);
      },
    };
  }

  /** Replaces the blocks within `[from, to)`, and keeps those that reach beyond it. */
  #insert(start: string, end: string, rows: readonly EngineRow[], headBytes: number): void {
    let [from, to] = [start, end];
    let at = this.#firstWhere((block) => block.to > from);
    if (at < this.#blocks.length && this.#blocks[at]!.from < from) from = this.#blocks[at++]!.to;
    while (at < this.#blocks.length && this.#blocks[at]!.to <= to) this.drop(this.#blocks[at]!);
    if (at < this.#blocks.length && this.#blocks[at]!.from < to) to = this.#blocks[at]!.from;
    if (from >= to) return;
    const [gte, lt] = [Buffer.from(from, 'latin1'), Buffer.from(to, 'latin1')];
    const wanted = rows.filter(({ key }) => compareBytes(key, gte) >= 0 && compareBytes(key, lt) < 0);
    for (let first = 0; from < to;) {
      let next = first;
      for (let bytes = 0; next < wanted.length && bytes < BLOCK_BYTES; next++)
        bytes += wanted[next]!.key.length + wanted[next]!.value.length;
      const upTo = next < wanted.length ? nameOf(wanted[next]!.key) : to;
      const block = {
        from,
        to: upTo,
        owner: this,
        headBytes,
        ...pack(wanted.slice(first, next)),
        writesSinceRead: 0,
        wasRead: false,
      };
      this.#blocks.splice(at++, 0, block);
      this.#pool.add(block);
      [first, from] = [next, upTo];
    }
    this.#pool.evict();
  }

  /** Must be called for every write. */
  written(key: Uint8Array, whole: Uint8Array | null): void {
    const blocks = this.#blocks;
    for (const { from, to, written } of this.#fills) {
      if (isBetween(key, from, to) && written.length < MAX_CONCURRENT_WRITES) written.push(nameOf(key));
    }
    // Most writes are to index rows, which sort after all that is cached.
    if (blocks.length === 0 || !isBefore(key, blocks[blocks.length - 1]!.to)) return;
    const block = blocks[this.#firstWhere(({ to }) => isBefore(key, to))]!;
    if (isBefore(key, block.from)) return;
    const value = whole !== null && whole.length > block.headBytes ? whole.subarray(0, block.headBytes) : whole;
    const isTooLarge = block.data.length + (value?.length ?? 0) > 2 * BLOCK_BYTES;
    block.writesSinceRead += value === null ? WRITES_PER_DELETION : 1;
    if (isTooLarge || block.writesSinceRead > MAX_WRITES_PER_READ)
      return value === null ? this.#keepGap(block) : this.drop(block);
    this.#pool.delete(block);
    Object.assign(block, withRow(block, key, value));
    this.#pool.add(block);
    this.#pool.evict();
  }

  /**
   * Evicts a block's rows, but remembers that the key range before its first row is empty. When a range is deleted
   * page by page, each read would otherwise make the engine skip the tombstones of all earlier pages.
   */
  #keepGap(block: Block): void {
    if (block.data.length === 0) return;
    const to = nameOf(rowAt(block, 0).key);
    if (to === block.from) return this.drop(block);
    this.#pool.delete(block);
    Object.assign(block, { to, ...pack([]) });
    this.#pool.add(block);
  }

  drop(block: Block): void {
    const at = this.#firstWhere(({ to }) => to > block.from);
    if (this.#blocks[at] !== block) throw new Error('invariant: a cached block is not in its place');
    this.#blocks.splice(at, 1);
    this.#pool.delete(block);
  }

  #firstWhere(test: (block: Block) => boolean): number {
    let [low, high] = [0, this.#blocks.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (test(this.#blocks[middle]!)) high = middle;
      else low = middle + 1;
    }
    return low;
  }
}

type Packed = Pick<Block, 'data' | 'offsets'>;

function writeRow(data: Buffer, at: number, key: Uint8Array, value: Uint8Array): number {
  data.set(key, data.writeUInt16LE(key.length, at));
  data.set(value, at + 2 + key.length);
  return at + 2 + key.length + value.length;
}

/** The buffer is not pooled, because a small block would then retain a whole slab. */
function pack(rows: readonly EngineRow[]): Packed {
  const data = Buffer.allocUnsafeSlow(rows.reduce((sum, { key, value }) => sum + 2 + key.length + value.length, 0));
  const offsets = [0];
  for (const { key, value } of rows) offsets.push(writeRow(data, offsets[offsets.length - 1]!, key, value));
  return { data, offsets };
}

/** Returns a copy in which the row is stored, or deleted if `value` is null. */
function withRow(block: Packed, key: Uint8Array, value: Uint8Array | null): Packed {
  const { data: old, offsets } = block;
  const row = firstRowFrom(block, key);
  const next = row + 1 < offsets.length && compareBytes(rowAt(block, row).key, key) === 0 ? row + 1 : row;
  const [start, end] = [offsets[row]!, offsets[next]!];
  const growth = (value === null ? 0 : 2 + key.length + value.length) - (end - start);
  const data = Buffer.allocUnsafeSlow(old.length + growth);
  old.copy(data, 0, 0, start);
  if (value !== null) writeRow(data, start, key, value);
  old.copy(data, end + growth, end);
  const before = offsets.slice(0, value === null ? row : row + 1);
  return { data, offsets: before.concat(offsets.slice(next).map((offset) => offset + growth)) };
}

function rowAt({ data, offsets }: Packed, row: number): EngineRow {
  const at = offsets[row]!;
  const valueAt = at + 2 + data.readUInt16LE(at);
  return { key: data.subarray(at + 2, valueAt), value: data.subarray(valueAt, offsets[row + 1]) };
}

/** Returns the number of the first row whose key is at least `key`. */
function firstRowFrom({ data, offsets }: Packed, key: Uint8Array): number {
  let [low, high] = [0, offsets.length - 1];
  while (low < high) {
    const middle = (low + high) >> 1;
    const at = offsets[middle]!;
    if (compareBytes(data, key, at + 2, at + 2 + data.readUInt16LE(at)) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}
