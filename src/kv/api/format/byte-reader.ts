/**
 * A bounds-checked little-endian reader for untrusted bytes. It throws `DecodeError` on invalid input and returns byte
 * strings as views into the input.
 */
export class DecodeError extends Error {
  override readonly name = 'BadBytes';
}

export class ByteReader {
  readonly #buffer: Buffer;
  #offset: number;

  constructor(bytes: Uint8Array, at = 0) {
    this.#buffer = asBuffer(bytes);
    this.#offset = at;
  }

  get remaining(): number {
    return this.#buffer.length - this.#offset;
  }

  #take(bytes: number, field: string): number {
    const at = this.#offset;
    if (at + bytes > this.#buffer.length) throw new DecodeError(`is truncated in ${field}`);
    this.#offset = at + bytes;
    return at;
  }

  u8(field: string): number {
    return this.#buffer.readUInt8(this.#take(1, field));
  }

  u16(field: string): number {
    return this.#buffer.readUInt16LE(this.#take(2, field));
  }

  u32(field: string): number {
    return this.#buffer.readUInt32LE(this.#take(4, field));
  }

  /** Reads a double that must be an integer from 0 to 2^53 - 1. */
  count(field: string): number {
    // `trunc` unboxes a small integer. A boxed id or index would deoptimise all code that it reaches.
    return Math.trunc(wholeNumber(this.#buffer.readDoubleLE(this.#take(8, field)), field));
  }

  raw(bytes: number, field: string): Buffer {
    const at = this.#take(bytes, field);
    return this.#buffer.subarray(at, at + bytes);
  }

  bytes16(field: string): Buffer {
    return this.raw(this.u16(field), field);
  }

  bytes32(field: string): Buffer {
    return this.raw(this.u32(field), field);
  }

  end(): void {
    if (this.remaining !== 0) throw new DecodeError(`has ${this.remaining} trailing bytes`);
  }
}

export function wholeNumber(value: number, field: string): number {
  if (!Number.isSafeInteger(value) || value < 0) throw new DecodeError(`${field} is not a whole number`);
  return value + 0; // -0 becomes 0
}

export const asBuffer = (bytes: Uint8Array): Buffer =>
  Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
