/**
 * Where the data of one group's log entries lies. As it comes it is a view of what many groups share, a frame of the transport or a
 * slab of the process's pool: each entry of a quiet group would keep all of that in memory for as long as it stands in the log.
 */
import type { Entry } from '../core/index.js';

const FIRST_BYTES = 1024;
const BLOCK_BYTES = 64 * 1024;

export class EntryBlocks {
  #block = Buffer.alloc(0);
  #nextBytes = FIRST_BYTES;
  #used = 0;

  /** The same bytes, beside those of entries that leave the log when this one does. */
  keep(data: Uint8Array): Uint8Array {
    if (data.length === 0 || data.buffer.byteLength === data.length) return data;
    if (this.#used + data.length > this.#block.length) {
      const bytes = this.#nextBytes;
      // Also where this one is too large for it: else a group whose entries are all alike would never have a block.
      this.#nextBytes = Math.min(BLOCK_BYTES, 2 * bytes);
      // What is large has a block of its own, and what is small goes on where it was.
      if (4 * data.length > bytes) return copied(data, Buffer.allocUnsafeSlow(data.length), 0);
      this.#block = Buffer.allocUnsafeSlow(bytes);
      this.#used = 0;
    }
    const kept = copied(data, this.#block, this.#used);
    this.#used += data.length;
    return kept;
  }

  keepAll(entries: readonly Entry[]): Entry[] {
    return entries.map(({ term, index, kind, data }) => ({ term, index, kind, data: this.keep(data) }));
  }
}

function copied(data: Uint8Array, into: Buffer, at: number): Buffer {
  into.set(data, at);
  return into.subarray(at, at + data.length);
}
