/** Reads LevelDB's varints and length-prefixed strings (util/coding.cc). Throws `RangeError` on invalid input. */
export class VarintReader {
  readonly #bytes: Buffer;
  #at = 0;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  get done(): boolean {
    return this.#at >= this.#bytes.length;
  }

  /** The current offset. */
  get at(): number {
    return this.#at;
  }

  /** Returns the bytes between `at` and the current offset. */
  since(at: number): Buffer {
    return this.#bytes.subarray(at, this.#at);
  }

  /** Reads a varint of up to 2^53 - 1, which is enough for any file or sequence number. */
  number(): number {
    let value = 0;
    for (let scale = 1; scale <= 2 ** 63; scale *= 128) {
      if (this.done) throw new RangeError('a number runs over the end');
      const byte = this.#bytes[this.#at++]!;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) {
        if (!Number.isSafeInteger(value)) throw new RangeError('a number is too big');
        return value;
      }
    }
    throw new RangeError('a number is too long');
  }

  /** Advances by `length` bytes and returns their offset. Much cheaper than a view of them. */
  skip(length: number): number {
    if (this.#at + length > this.#bytes.length) throw new RangeError('a string runs over the end');
    this.#at += length;
    return this.#at - length;
  }

  /** Reads a little-endian integer of `length` bytes. */
  fixed(length: number): number {
    return this.#bytes.readUIntLE(this.skip(length), length);
  }

  bytes(length: number): Buffer {
    return this.since(this.skip(length));
  }

  /** Reads a length-prefixed string. */
  string(): Buffer {
    return this.bytes(this.number());
  }
}
