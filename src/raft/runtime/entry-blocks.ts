/**
 * Copies entry payloads into per-group memory blocks. Payloads arrive as views of shared buffers (transport frames,
 * Node's buffer pool), which one entry of an idle group would otherwise retain until it is compacted.
 */
import type { Entry } from '../core/index.ts';

const FIRST_BYTES = 1024;
const BLOCK_BYTES = 64 * 1024;

export class EntryBlocks {
  #block = Buffer.alloc(0);
  #nextBytes = FIRST_BYTES;
  #used = 0;

  /** Returns the same bytes in memory that no other group shares. */
  keep(data: Uint8Array): Uint8Array {
    if (data.length === 0 || data.buffer.byteLength === data.length) return data;
    if (this.#used + data.length > this.#block.length) {
      const bytes = this.#nextBytes;
      // Grow even if this entry gets its own buffer, or a group of equally large entries would never use blocks.
      this.#nextBytes = Math.min(BLOCK_BYTES, 2 * bytes);
      // A large entry gets its own buffer, and the current block stays open.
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
