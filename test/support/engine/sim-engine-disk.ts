/** The persistent part of a simulated engine: its rows, and an undo log of unflushed batches. */
import type { Random } from '../../../src/raft/index.ts';
import { OrderedRows } from './ordered-rows.ts';

/** A write operation with private copies of its buffers. */
export interface OwnOp {
  readonly key: Buffer;
  readonly value: Buffer | null;
}

interface Undo {
  readonly key: Buffer;
  /** undefined: the key was not there. */
  readonly before: Buffer | undefined;
}

/** An inclusive key range. */
interface Block {
  readonly first: Buffer;
  readonly last: Buffer;
}

interface AppliedBatch {
  readonly undo: readonly Undo[];
  readonly bytes: number;
}

const BLOCK_ROWS = 16;
const CORRUPT_BLOCK = 'a block of rows cannot be decoded';

export class SimEngineDisk {
  readonly rows: OrderedRows;
  /** If set, opening the engine fails with this reason. */
  corruption: string | null = null;
  stopNote: string | null = null;
  #corruptBlock: Block | null = null;
  /** Number of batches applied, ever. */
  #applied = 0;
  /** Batches that a power cut may undo, oldest first. */
  #unflushed: AppliedBatch[] = [];
  #unflushedBytes = 0;
  readonly #unflushedBytesMax: number;

  constructor(unflushedBytesMax: number, rows = new OrderedRows()) {
    this.#unflushedBytesMax = unflushedBytesMax;
    this.rows = rows;
  }

  /** Returns a durable copy that includes `inFlight`. Like a hard link, it shares any corruption. */
  copy(inFlight: readonly (readonly OwnOp[])[]): SimEngineDisk {
    const copy = new SimEngineDisk(this.#unflushedBytesMax, this.rows.fork());
    for (const ops of inFlight) copy.apply(ops);
    copy.flushed(copy.applied);
    copy.corruption = this.corruption;
    copy.#corruptBlock = this.#corruptBlock;
    return copy;
  }

  get applied(): number {
    return this.#applied;
  }

  get unflushedBatches(): number {
    return this.#unflushed.length;
  }

  /** Applies a batch, taking ownership of its buffers. */
  apply(ops: readonly OwnOp[]): void {
    const undo: Undo[] = [];
    let bytes = 0;
    for (const { key, value } of ops) {
      const before = value === null ? this.rows.delete(key) : this.rows.put(key, value);
      undo.push({ key, before });
      bytes += key.length + (value?.length ?? 0);
    }
    this.#applied++;
    this.#unflushed.push({ undo, bytes });
    this.#unflushedBytes += bytes;
    while (this.#unflushedBytes > this.#unflushedBytesMax) this.#makeDurable(1);
  }

  /** Returns the row's value as of the last flush. */
  durable(key: Buffer): Buffer | undefined {
    for (const { undo } of this.#unflushed) {
      const first = undo.find((one) => one.key.equals(key));
      if (first !== undefined) return first.before;
    }
    return this.rows.get(key);
  }

  /** Marks the first `applied` batches durable. */
  flushed(applied: number): void {
    const oldest = this.#applied - this.#unflushed.length;
    if (applied > oldest) this.#makeDurable(applied - oldest);
  }

  /** Keeps a random prefix of the batches at risk. `inFlight` are those submitted but not yet applied. */
  crash(random: Random, inFlight: readonly (readonly OwnOp[])[], losesUnflushed: boolean): void {
    const first = losesUnflushed ? 0 : this.#unflushed.length;
    const last = this.#unflushed.length + inFlight.length;
    const kept = first + Math.floor(random.next() * (last - first + 1));
    const survivors = inFlight.slice(0, Math.max(0, kept - this.#unflushed.length));
    while (this.#unflushed.length > kept) this.#undoLatest();
    for (const ops of survivors) this.apply(ops);
    // What survives a power cut is durable. After a kill, the page cache can still be lost later.
    if (losesUnflushed) this.flushed(this.#applied);
  }

  flipBit(random: Random, eligible: (key: Buffer) => boolean): Buffer | null {
    const keys: Buffer[] = [];
    this.rows.scan(Buffer.alloc(0), null, (key, value) => {
      if (value.length > 0 && eligible(key)) keys.push(key);
      return true;
    });
    const key = keys[Math.floor(random.next() * keys.length)];
    if (key === undefined) return null;
    const value = Buffer.from(this.rows.get(key)!);
    const bit = Math.floor(random.next() * value.length * 8);
    value[bit >>> 3]! ^= 1 << (bit & 7);
    this.rows.put(key, value);
    return key;
  }

  /**
   * Makes up to `BLOCK_ROWS` adjacent rows permanently unreadable, like an undecodable LevelDB block. Returns the first
   * key, or null if no row is eligible or a block is already corrupt.
   */
  corruptBlock(random: Random, eligible: (key: Buffer) => boolean): Buffer | null {
    if (this.#corruptBlock !== null) return null;
    const keys: Buffer[] = [];
    this.rows.scan(Buffer.alloc(0), null, (key) => {
      if (eligible(key)) keys.push(key);
      return true;
    });
    const first = keys[Math.floor(random.next() * keys.length)];
    if (first === undefined) return null;
    let last = first;
    let rows = 0;
    this.rows.scan(first, null, (key) => {
      last = key;
      return ++rows < BLOCK_ROWS;
    });
    this.#corruptBlock = { first, last };
    this.corruption = `${CORRUPT_BLOCK} from ${first.toString('hex')} on`;
    return first;
  }

  /** Returns the error for reading this inclusive range, or null. */
  faultBetween(first: Uint8Array, last: Uint8Array): string | null {
    const block = this.#corruptBlock;
    if (block === null || Buffer.compare(last, block.first) < 0 || Buffer.compare(first, block.last) > 0) return null;
    return CORRUPT_BLOCK;
  }

  #makeDurable(count: number): void {
    for (const batch of this.#unflushed.splice(0, count)) this.#unflushedBytes -= batch.bytes;
  }

  #undoLatest(): void {
    const batch = this.#unflushed.pop()!;
    for (let i = batch.undo.length - 1; i >= 0; i--) {
      const { key, before } = batch.undo[i]!;
      if (before === undefined) this.rows.delete(key);
      else this.rows.put(key, before);
    }
    this.#unflushedBytes -= batch.bytes;
    this.#applied--;
  }
}
