/**
 * Encodes records into a batch, leaving space for its header. Double-buffered, so encoding continues during a write.
 */
import type { Entry, HardState } from '../../core/index.ts';
import type { SnapshotRecord } from '../../ports.ts';
import {
  encodeSnapshotBody,
  encodeStateBody,
  entriesBodyBytes,
  type GroupStateBody,
  HARD_STATE_BODY_BYTES,
  POSITION_BODY_BYTES,
  type Position,
  writeEntriesBody,
  writeHardStateBody,
  writePositionBody,
} from './record-bodies.ts';
import {
  alignUp,
  BATCH_HEADER_BYTES,
  MAX_ENTRY_BYTES,
  RECORD_HEADER_BYTES,
  RecordType,
  writeRecordHeader,
} from './record-codec.ts';

const INITIAL_BYTES = 4 * 1024;
const NO_BYTES = Buffer.alloc(0);
/** Larger buffers are not reused. */
const MAX_KEPT_BYTES = 8 * 1024 * 1024;

export class BatchEncoder {
  #bytes: Buffer = NO_BYTES;
  #spare: Buffer | null = null;
  #length = BATCH_HEADER_BYTES;

  get empty(): boolean {
    return this.#length === BATCH_HEADER_BYTES;
  }

  get bytes(): number {
    return this.#length;
  }

  /** Encodes one record per run of entries with the same term. */
  entries(group: number, entries: readonly Entry[], type: RecordType = RecordType.Entries): void {
    for (let from = 0; from < entries.length;) {
      const term = entries[from]!.term;
      let to = from + 1;
      while (to < entries.length && entries[to]!.term === term) to++;
      const bodyBytes = entriesBodyBytes(entries, from, to);
      const body = this.#record(type, group, bodyBytes);
      writeEntriesBody(this.#bytes, body, entries, from, to);
      from = to;
    }
  }

  hardState(group: number, hard: HardState): void {
    const body = this.#record(RecordType.HardState, group, HARD_STATE_BODY_BYTES);
    writeHardStateBody(this.#bytes, body, hard);
  }

  truncate(group: number, last: number): void {
    const body = this.#record(RecordType.Truncate, group, 8);
    this.#bytes.writeDoubleLE(last, body);
  }

  compacted(group: number, position: Position): void {
    const body = this.#record(RecordType.Compacted, group, POSITION_BODY_BYTES);
    writePositionBody(this.#bytes, body, position);
  }

  snapshot(group: number, snapshot: SnapshotRecord): void {
    this.#copy(RecordType.Snapshot, group, encodeSnapshotBody(snapshot));
  }

  removed(group: number): void {
    this.#record(RecordType.Removed, group, 0);
  }

  state(group: number, state: GroupStateBody): void {
    this.#copy(RecordType.State, group, encodeStateBody(state));
  }

  /** Returns the padded batch with a blank header, or null if it is empty. Valid until the next `take`. */
  take(): Buffer | null {
    if (this.empty) return null;
    const length = alignUp(this.#length);
    this.#reserve(length - this.#length);
    this.#bytes.fill(0, this.#length, length);
    const batch = this.#bytes.subarray(0, length);
    const spare = this.#spare;
    this.#spare = this.#bytes.length > MAX_KEPT_BYTES ? null : this.#bytes;
    this.#bytes = spare ?? NO_BYTES;
    this.#length = BATCH_HEADER_BYTES;
    return batch;
  }

  #copy(type: RecordType, group: number, body: Buffer): void {
    const at = this.#record(type, group, body.length);
    body.copy(this.#bytes, at);
  }

  /** Writes a record header and returns the offset of the body. */
  #record(type: RecordType, group: number, bodyBytes: number): number {
    this.#reserve(RECORD_HEADER_BYTES + bodyBytes);
    writeRecordHeader(this.#bytes, this.#length, type, group, bodyBytes);
    const body = this.#length + RECORD_HEADER_BYTES;
    this.#length = body + bodyBytes;
    return body;
  }

  #reserve(more: number): void {
    const need = this.#length + more;
    if (need <= this.#bytes.length) return;
    const grown = Buffer.allocUnsafeSlow(alignUp(Math.max(need, 2 * this.#bytes.length, INITIAL_BYTES)));
    this.#bytes.copy(grown, 0, 0, this.#length);
    this.#bytes = grown;
  }
}

/** Throws if the entry's size does not fit the length field. */
export function checkEntrySize(entry: Entry): void {
  if (entry.data.length > MAX_ENTRY_BYTES) throw new Error(`invariant: entry too large: ${entry.data.length} bytes`);
}
