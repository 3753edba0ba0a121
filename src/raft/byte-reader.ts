/** A bounds-checked little-endian reader for untrusted bytes. It returns byte strings as views into the input. */

/** Its message lacks a subject, as in "is truncated in key", because only the caller can name the input. */
export class DecodeError extends RangeError {
  override readonly name = 'DecodeError';
}

const decodeError = (problem: string): Error => new DecodeError(problem);

export class ByteReader {
  readonly #buffer: Buffer;
  readonly #error: (problem: string) => Error;
  #offset: number;

  /** @param error Creates the error that every method throws on invalid input. `DecodeError` by default. */
  constructor(bytes: Uint8Array, at = 0, error = decodeError) {
    this.#buffer = asBuffer(bytes);
    this.#error = error;
    this.#offset = at;
  }

  get offset(): number {
    return this.#offset;
  }

  get remaining(): number {
    return this.#buffer.length - this.#offset;
  }

  /** Throws unless `bytes` more can be read. Call it before allocating for a count from the input. */
  need(bytes: number, field: string): void {
    if (bytes > this.remaining) throw this.#error(`is truncated in ${field}`);
  }

  /** Advances by `bytes` and returns their offset, which is much cheaper than a view of them. */
  skip(bytes: number, field: string): number {
    this.need(bytes, field);
    const at = this.#offset;
    this.#offset = at + bytes;
    return at;
  }

  u8(field: string): number {
    return this.#buffer[this.skip(1, field)]!;
  }

  u16(field: string): number {
    return this.#buffer.readUInt16LE(this.skip(2, field));
  }

  u32(field: string): number {
    return this.#buffer.readUInt32LE(this.skip(4, field));
  }

  /** Reads a u64 that must be below 2^53. */
  u53(field: string): number {
    const low = this.u32(field);
    const high = this.u32(field);
    if (high >= 2 ** 21) throw this.#error(`has too large a number in ${field}`);
    return high * 2 ** 32 + low;
  }

  /** Reads a base-128 varint that must be below 2^53. */
  varint(field: string): number {
    let value = 0;
    for (let scale = 1; scale <= 2 ** 63; scale *= 128) {
      const byte = this.u8(field);
      value += (byte & 0x7f) * scale;
      if (byte < 0x80 && value <= Number.MAX_SAFE_INTEGER) return value;
    }
    throw this.#error(`has too large a number in ${field}`);
  }

  /** Reads a double that must be an integer from 0 to 2^53 - 1. */
  count(field: string): number {
    // `trunc` unboxes a small integer. A boxed id or index would deoptimise all code that it reaches.
    return Math.trunc(wholeNumber(this.#buffer.readDoubleLE(this.skip(8, field)), field, this.#error));
  }

  raw(bytes: number, field: string): Buffer {
    const at = this.skip(bytes, field);
    return this.#buffer.subarray(at, at + bytes);
  }

  /** Returns the bytes that have been read since an earlier `offset`. */
  since(offset: number): Buffer {
    return this.#buffer.subarray(offset, this.#offset);
  }

  bytes16(field: string): Buffer {
    return this.raw(this.u16(field), field);
  }

  /** Like `bytes16`, but returns one character for each byte. */
  latin1(field: string): string {
    return this.#buffer.toString('latin1', this.skip(this.u16(field), field), this.offset);
  }

  bytes32(field: string): Buffer {
    return this.raw(this.u32(field), field);
  }

  end(): void {
    if (this.remaining !== 0) throw this.#error(`has ${this.remaining} trailing bytes`);
  }
}

export function wholeNumber(value: number, field: string, error = decodeError): number {
  if (!Number.isSafeInteger(value) || value < 0) throw error(`${field} is not a whole number`);
  return value + 0; // -0 becomes 0
}

/** Wraps the bytes without copying. */
export const asBuffer = (bytes: Uint8Array): Buffer =>
  Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);

/** Compares `a[from..to)` with `b` in byte order. For short keys, this is faster than the native `Buffer.compare`. */
export function compareBytes(a: Uint8Array, b: Uint8Array, from = 0, to: number = a.length): number {
  const length = Math.min(to - from, b.length);
  for (let i = 0; i < length; i++) if (a[from + i] !== b[i]) return a[from + i]! - b[i]!;
  return to - from - b.length;
}
