/**
 * A lock-free single-producer, single-consumer ring buffer from the main thread to the log worker. `postMessage` would
 * cost the event loop several microseconds per batch and leave the worker idle between syncs.
 *
 *   frame := length:u32 kind:u32 bytes       contiguous, aligned to 8 bytes
 *
 * Positions increase modulo 2^32. An offset is a position modulo the capacity, which is a power of two.
 *
 * A frame cannot wrap around, so only one of at most half the capacity is certain to fit. The bytes of a larger one go
 * by message, and it occupies half of the ring, which bounds the number of such messages. The ring is never replaced by
 * a larger one: shared memory does not trigger V8's garbage collection, so old rings would pile up in the worker.
 */
import { DurationHistogram } from '../duration-histogram.ts';

const CONTROL_WORDS = 8;
const STATS_WORDS = 4;
const HISTOGRAM_OFFSET = CONTROL_WORDS * 4 + STATS_WORDS * 8;

const Word = { Written: 0, Read: 1, Durable: 2, Full: 3, Stop: 4, Starved: 5, Exhausted: 6 } as const;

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

  writeStats(values: readonly number[]): void {
    this.#stats.set(values);
  }

  readStats(): readonly number[] {
    return [...this.#stats];
  }
}

/** The producer, on the main thread. */
export class RingWriter {
  readonly #control: SharedControl;
  readonly #sendLarge: (bytes: ArrayBuffer) => void;
  readonly #ring: Buffer;

  /** `sendLarge` passes the bytes of a large frame to the reader, and takes ownership of them. */
  constructor(control: SharedControl, memory: SharedArrayBuffer, sendLarge: (bytes: ArrayBuffer) => void) {
    this.#control = control;
    this.#ring = Buffer.from(memory);
    if ((memory.byteLength & (memory.byteLength - 1)) !== 0)
      throw new Error('invariant: the size of a ring must be a power of two');
    this.#sendLarge = sendLarge;
  }

  /** Returns false if the ring is full. Retry after the reader has released frames. */
  push(kind: FrameKind, bytes: Buffer = EMPTY): boolean {
    const capacity = this.#ring.length;
    const need = frameBytes(bytes.length, capacity);
    const start = this.#control.written;
    const used = (start - this.#control.read) >>> 0;
    const at = start & (capacity - 1);
    const skip = at + need > capacity ? capacity - at : 0;
    if (used + skip + need > capacity) return false;
    if (skip > 0) this.#write(at, FrameKind.Skip, skip - FRAME_HEADER_BYTES);
    const place = (at + skip) & (capacity - 1);
    this.#write(place, kind, bytes.length);
    if (isLarge(bytes.length, capacity)) this.#sendLarge(new Uint8Array(bytes).buffer);
    else bytes.copy(this.#ring, place + FRAME_HEADER_BYTES);
    this.#control.publish((start + skip + need) | 0);
    return true;
  }

  #write(at: number, kind: FrameKind, length: number): void {
    this.#ring.writeUInt32LE(length, at);
    this.#ring.writeUInt32LE(kind, at + 4);
  }
}

/** The consumer, on the worker thread. */
export class RingReader {
  readonly #control: SharedControl;
  readonly #receiveLarge: () => ArrayBuffer;
  readonly #ring: Buffer;
  #position: number;

  constructor(control: SharedControl, memory: SharedArrayBuffer, receiveLarge: () => ArrayBuffer) {
    this.#control = control;
    this.#ring = Buffer.from(memory);
    this.#receiveLarge = receiveLarge;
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
    const capacity = this.#ring.length;
    for (let bytes = 0; this.#position !== end && bytes < bytesMax;) {
      const at = this.#position & (capacity - 1);
      const length = this.#ring.readUInt32LE(at);
      const kind = this.#ring.readUInt32LE(at + 4) as FrameKind;
      const start = at + FRAME_HEADER_BYTES;
      const body = isLarge(length, capacity)
        ? Buffer.from(this.#receiveLarge())
        : this.#ring.subarray(start, start + length);
      if (body.length !== length) throw new Error('invariant: a frame does not have its announced length');
      this.#position = (this.#position + frameBytes(length, capacity)) | 0;
      bytes += length;
      if (kind !== FrameKind.Skip) frames.push({ kind, bytes: body });
    }
    return frames;
  }

  release(batches: number): void {
    this.#control.release(this.#position, batches);
  }
}

const isLarge = (length: number, capacity: number): boolean => FRAME_HEADER_BYTES + length > capacity / 2;

/** The space that a frame occupies in the ring. */
const frameBytes = (length: number, capacity: number): number =>
  isLarge(length, capacity) ? capacity / 2 : FRAME_HEADER_BYTES + ((length + 7) & ~7);
