/**
 * Stores the applied part of a log in columns. As objects, entries cost 160 bytes of heap each and outlive the young
 * generation, although only a lagging follower reads them again. Payloads are not copied.
 */
import { type Entry, type EntryKind, index, term } from '../types.ts';

export const CHUNK_ENTRIES = 64;
const FIELDS = 4;

interface Chunk {
  readonly first: number;
  /** The memory of each payload. Null for discarded entries. */
  readonly buffers: (ArrayBufferLike | null)[];
  /** Term, kind, offset and length of each entry. */
  readonly fields: Float64Array;
}

export class PackedEntries {
  readonly #chunks: Chunk[] = [];

  /** Takes the `CHUNK_ENTRIES` entries that follow the last one. */
  append(entries: readonly Entry[]): void {
    const newest = this.#chunks.at(-1);
    if (
      entries.length !== CHUNK_ENTRIES ||
      (newest !== undefined && entries[0]!.index !== newest.first + CHUNK_ENTRIES)
    )
      throw new Error('invariant: packed chunks must be full and consecutive');
    const fields = new Float64Array(FIELDS * CHUNK_ENTRIES);
    let at = 0;
    for (const entry of entries) {
      fields[at++] = entry.term;
      fields[at++] = entry.kind;
      fields[at++] = entry.data.byteOffset;
      fields[at++] = entry.data.length;
    }
    this.#chunks.push({ first: entries[0]!.index, buffers: entries.map(({ data }) => data.buffer), fields });
  }

  at(i: number): Entry {
    const { first, buffers, fields } = this.#chunks[this.#chunkOf(i)]!;
    const at = FIELDS * (i - first);
    const data = new Uint8Array(buffers[i - first]!, fields[at + 2], fields[at + 3]);
    return { term: term(fields[at]!), index: index(i), kind: fields[at + 1] as EntryKind, data };
  }

  payloadBytes(i: number): number {
    const { first, fields } = this.#chunks[this.#chunkOf(i)]!;
    return fields[FIELDS * (i - first) + 3]!;
  }

  /** Discards the entries up to `to`, which may lie beyond the last. */
  discard(to: number): void {
    if (this.#chunks.length > 0) this.#chunks.splice(0, this.#chunkOf(to + 1));
    const oldest = this.#chunks[0];
    oldest?.buffers.fill(null, 0, to + 1 - oldest.first);
  }

  #chunkOf(i: number): number {
    return Math.floor((i - this.#chunks[0]!.first) / CHUNK_ENTRIES);
  }
}
