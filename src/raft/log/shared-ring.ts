/**
 * A lock-free single-producer, single-consumer ring buffer from the main thread to the log worker. `postMessage` would
 * cost the event loop several microseconds per batch and leave the worker idle between syncs.
 *
 *   frame := length:u32 kind:u32 bytes       contiguous, aligned to 8 bytes
 *
 * Positions increase modulo 2^32. An offset is a position modulo the capacity, which is a power of two.
 */
import { DurationHistogram } from '../duration-histogram.js';

const CONTROL_WORDS = 8;
const STATS_WORDS = 4;
const HISTOGRAM_OFFSET = CONTROL_WORDS * 4 + STATS_WORDS * 8;

const Word = { Written: 0, Read: 1, Durable: 2, Full: 3, Stop: 4, Ring: 5, Starved: 6, Exhausted: 7 } as const;

export const FrameKind = { Batch: 1, Close: 2, Skip: 3, Shrink: 4, Retain: 5, Read: 6 } as const;
export type FrameKind = (typeof FrameKind)[keyof typeof FrameKind];

const FRAME_HEADER_BYTES = 8;
const EMPTY = Buffer.alloc(0);

export interface Frame {
  readonly kind: FrameKind;
  readonly bytes: Buffer;
}

/** The body of a Retain or Read frame: the arguments of the `LogStorage` method. */
type FrameArguments = readonly [group: number, index: number, limit: number];

export const encodeArguments = (values: FrameArguments): Buffer => Buffer.from(Float64Array.from(values).buffer);

export const decodeArguments = (bytes: Buffer): FrameArguments => [
  bytes.readDoubleLE(0),
  bytes.readDoubleLE(8),
  bytes.readDoubleLE(16),
];

/** Ring positions, status flags and statistics shared by both threads. */
export class SharedControl {
  readonly memory: SharedArrayBuffer;
  readonly syncDurations: DurationHistogram;
  readonly #words: Int32Array;
  readonly #stats: Float64Array;

  constructor(memory = new SharedArrayBuffer(HISTOGRAM_OFFSET + DurationHistogram.BYTES)) {
    this.memory = memory;
    this.syncDurations = new DurationHistogram(memory, HISTOGRAM_OFFSET);
    this.#words = new Int32Array(memory, 0, CONTROL_WORDS);
    this.#stats = new Float64Array(memory, CONTROL_WORDS * 4, STATS_WORDS);
  }

  get written(): number {
    return Atomics.load(this.#words, Word.Written);
  }

  get read(): number {
    return Atomics.load(this.#words, Word.Read);
  }

  /** Advances the write position and wakes the worker. */
  publish(written: number): void {
    Atomics.store(this.#words, Word.Written, written);
    Atomics.notify(this.#words, Word.Written);
  }

  /** Frees the ring up to `read` and reports `batches` more as durable. */
  release(read: number, batches: number): void {
    Atomics.add(this.#words, Word.Durable, batches);
    Atomics.store(this.#words, Word.Read, read);
  }

  /** Total number of durable batches, modulo 2^32. */
  get durable(): number {
    return Atomics.load(this.#words, Word.Durable);
  }

  get full(): boolean {
    return Atomics.load(this.#words, Word.Full) !== 0;
  }

  set full(full: boolean) {
    Atomics.store(this.#words, Word.Full, full ? 1 : 0);
  }

  get exhausted(): boolean {
    return Atomics.load(this.#words, Word.Exhausted) !== 0;
  }

  set exhausted(exhausted: boolean) {
    Atomics.store(this.#words, Word.Exhausted, exhausted ? 1 : 0);
  }

  get starved(): boolean {
    return Atomics.load(this.#words, Word.Starved) !== 0;
  }

  set starved(starved: boolean) {
    Atomics.store(this.#words, Word.Starved, starved ? 1 : 0);
  }

  /** Tells the worker to stop waiting for disk space. */
  stop(): void {
    Atomics.store(this.#words, Word.Stop, 1);
    Atomics.notify(this.#words, Word.Stop);
  }

  /** Blocks until `stop` is called. Returns false on timeout. */
  stoppedWithin(timeoutMs: number): boolean {
    return Atomics.wait(this.#words, Word.Stop, 0, timeoutMs) !== 'timed-out';
  }

  /** Blocks until the write position differs from `seen`. Returns false on timeout. */
  writtenWithin(seen: number, timeoutMs: number): boolean {
    return Atomics.wait(this.#words, Word.Written, seen, timeoutMs) !== 'timed-out';
  }

  get ringNumber(): number {
    return Atomics.load(this.#words, Word.Ring);
  }

  newRing(): void {
    Atomics.add(this.#words, Word.Ring, 1);
  }

  writeStats(values: readonly number[]): void {
    this.#stats.set(values);
  }

  readStats(): readonly number[] {
    return [...this.#stats];
  }
}

/** A ring that grew for a large frame shrinks after this many small ones. */
const SMALL_FRAMES = 256;

/** The producer, on the main thread. */
export class RingWriter {
  readonly #control: SharedControl;
  readonly #sendRing: (memory: SharedArrayBuffer) => void;
  readonly #defaultBytes: number;
  #ring: Buffer;
  #smallFrames = 0;

  /** `sendRing` passes a resized ring to the reader. */
  constructor(control: SharedControl, memory: SharedArrayBuffer, sendRing: (memory: SharedArrayBuffer) => void) {
    this.#control = control;
    this.#ring = Buffer.from(memory);
    if ((memory.byteLength & (memory.byteLength - 1)) !== 0)
      throw new Error('invariant: the size of a ring must be a power of two');
    this.#defaultBytes = memory.byteLength;
    this.#sendRing = sendRing;
  }

  /** Returns false if the ring is full. Retry after the reader has released frames. */
  push(kind: FrameKind, bytes: Buffer = EMPTY): boolean {
    const need = frameBytes(bytes.length);
    const start = this.#control.written;
    const used = (start - this.#control.read) >>> 0;
    this.#smallFrames = 2 * need > this.#defaultBytes ? 0 : this.#smallFrames + 1;
    // A frame cannot wrap around, so only one of at most half the capacity is certain to fit into an empty ring. The
    // ring is replaced only while it is empty, because the reader switches to the new one at its next frame.
    if (2 * need > this.#ring.length) {
      if (used > 0) return false;
      this.#resize(2 * need);
    } else if (this.#ring.length > this.#defaultBytes && used === 0 && this.#smallFrames > SMALL_FRAMES) {
      this.#resize(this.#defaultBytes);
    }
    const capacity = this.#ring.length;
    const at = start & (capacity - 1);
    const skip = at + need > capacity ? capacity - at : 0;
    if (used + skip + need > capacity) return false;
    if (skip > 0) this.#write(at, FrameKind.Skip, skip - FRAME_HEADER_BYTES);
    const place = (at + skip) & (capacity - 1);
    this.#write(place, kind, bytes.length);
    bytes.copy(this.#ring, place + FRAME_HEADER_BYTES);
    this.#control.publish((start + skip + need) | 0);
    return true;
  }

  #write(at: number, kind: FrameKind, length: number): void {
    this.#ring.writeUInt32LE(length, at);
    this.#ring.writeUInt32LE(kind, at + 4);
  }

  #resize(atLeast: number): void {
    const memory = new SharedArrayBuffer(2 ** Math.ceil(Math.log2(atLeast)));
    this.#ring = Buffer.from(memory);
    this.#sendRing(memory);
    this.#control.newRing();
  }
}

/** The consumer, on the worker thread. */
export class RingReader {
  readonly #control: SharedControl;
  readonly #receiveRing: () => SharedArrayBuffer;
  #ring: Buffer;
  #ringNumber = 0;
  #position: number;

  constructor(control: SharedControl, memory: SharedArrayBuffer, receiveRing: () => SharedArrayBuffer) {
    this.#control = control;
    this.#ring = Buffer.from(memory);
    this.#receiveRing = receiveRing;
    this.#position = control.read;
  }

  /** End of the frames taken so far, whether released or not. */
  get position(): number {
    return this.#position;
  }

  /** Returns about `bytesMax` of the available frames, as views that are valid until `release`. */
  take(bytesMax: number): Frame[] {
    const frames: Frame[] = [];
    const end = this.#control.written;
    for (let bytes = 0; this.#position !== end && bytes < bytesMax; ) {
      if (this.#ringNumber !== this.#control.ringNumber) {
        this.#ring = Buffer.from(this.#receiveRing());
        this.#ringNumber++;
      }
      const at = this.#position & (this.#ring.length - 1);
      const length = this.#ring.readUInt32LE(at);
      const kind = this.#ring.readUInt32LE(at + 4) as FrameKind;
      const start = at + FRAME_HEADER_BYTES;
      if (start + length > this.#ring.length) throw new Error('invariant: a frame extends beyond the ring');
      this.#position = (this.#position + frameBytes(length)) | 0;
      bytes += length;
      if (kind !== FrameKind.Skip) frames.push({ kind, bytes: this.#ring.subarray(start, start + length) });
    }
    return frames;
  }

  release(batches: number): void {
    this.#control.release(this.#position, batches);
  }
}

const frameBytes = (length: number): number => FRAME_HEADER_BYTES + ((length + 7) & ~7);
