/** Flow control for one follower: limits the number and total size of unacknowledged Appends. */
export class Inflights {
  readonly #maxMessages: number;
  readonly #maxBytes: number;
  /** Parallel arrays, oldest at `#head`: last index and size of each message. */
  #ends: number[] = [];
  #sizes: number[] = [];
  #head = 0;
  #bytes = 0;

  constructor(maxMessages: number, maxBytes: number) {
    this.#maxMessages = maxMessages;
    this.#maxBytes = maxBytes;
  }

  get count(): number {
    return this.#ends.length - this.#head;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get full(): boolean {
    return this.count >= this.#maxMessages || this.#bytes >= this.#maxBytes;
  }

  /** Remaining byte budget. Can be negative. */
  get freeBytes(): number {
    return this.#maxBytes - this.#bytes;
  }

  /** Records an Append whose last entry is `end`. It may exceed the byte limit, since an entry cannot be split. */
  add(end: number, sizeBytes: number): void {
    if (this.full) throw new Error('invariant: an Append was sent although the in-flight window is full');
    this.#ends.push(end);
    this.#sizes.push(sizeBytes);
    this.#bytes += sizeBytes;
  }

  /** Releases the messages acknowledged up to `index`. */
  freeTo(index: number): void {
    let head = this.#head;
    while (head < this.#ends.length && (this.#ends[head] as number) <= index) {
      this.#bytes -= this.#sizes[head] as number;
      head++;
    }
    this.#head = head;
    if (head === this.#ends.length) {
      this.clear();
    } else if (head >= 64 && head * 2 >= this.#ends.length) {
      this.#ends.splice(0, head);
      this.#sizes.splice(0, head);
      this.#head = 0;
    }
  }

  clear(): void {
    this.#ends.length = 0;
    this.#sizes.length = 0;
    this.#head = 0;
    this.#bytes = 0;
  }
}
