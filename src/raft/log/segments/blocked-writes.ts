/**
 * Holds writes that are blocked by a full disk. A batch that does not fit may contain a compaction or removal that
 * would free space, so batches are split by group and retried smallest first. Each group's records keep their order.
 */
import type { GroupState, GroupTable } from './group-table.ts';
import { POSITION_BODY_BYTES, readPosition } from './record-bodies.ts';
import {
  alignUp,
  BATCH_HEADER_BYTES,
  RECORD_HEADER_BYTES,
  RecordType,
  type RecordView,
  recordBytes,
  recordsOf,
} from './record-codec.ts';

const COMPACTION_BATCH_BYTES = BATCH_HEADER_BYTES + RECORD_HEADER_BYTES + POSITION_BODY_BYTES;

export class BlockedWrites {
  /** One batch per group, with blank headers. */
  #batches: Buffer[] = [];
  #freesEngine = false;

  get empty(): boolean {
    return this.#batches.length === 0;
  }

  /**
   * True if a blocked write removes a group or installs a snapshot. Either allows an engine to be deleted, but only
   * after the write is acknowledged, which requires all blocked writes to finish.
   */
  get freesEngine(): boolean {
    return this.#freesEngine && !this.empty;
  }

  /** Queues a copy of `batches`. */
  add(batches: readonly Buffer[], table: GroupTable): void {
    if (batches.length === 0) return;
    if (this.empty) this.#freesEngine = false;
    const byGroup = new Map<number, { type: RecordType; bytes: Buffer }[]>();
    for (const batch of [...this.#batches, ...batches]) {
      for (const record of recordsOf(batch)) {
        let records = byGroup.get(record.group) ?? [];
        if (resetsGroup(record.type)) {
          records = records.filter((earlier) => !supersedes(record.type, earlier.type));
          this.#freesEngine ||= table.groups.has(record.group);
        }
        records.push({ type: record.type, bytes: recordBytes(record, batch) });
        byGroup.set(record.group, records);
      }
    }
    this.#batches = [...byGroup.values()]
      .map((records) => batchOf(records.map(({ bytes }) => bytes)))
      .sort((a, b) => a.length - b.length);
  }

  /**
   * Passes batches to `write` until it returns false. `frees` marks a batch that makes older records obsolete. Returns
   * true if any was written.
   */
  writeTo(write: (batch: Buffer, frees: boolean) => boolean): boolean {
    let written = 0;
    for (const batch of this.#batches) {
      if (!write(batch, freesSpace(batch))) break;
      written++;
    }
    this.#batches = this.#batches.slice(written);
    return written > 0;
  }

  /**
   * Returns a batch of the compaction records that can safely be written early, because they cover only entries already
   * in the log, or null. They also stay queued; writing them twice is harmless.
   */
  compactions(table: GroupTable): Buffer | null {
    const found: Buffer[] = [];
    for (const batch of this.#batches) {
      const record = latestCompaction(batch, table);
      if (record !== null) found.push(recordBytes(record, batch));
    }
    return found.length === 0 ? null : batchOf(found);
  }
}

const resetsGroup = (type: RecordType): boolean => type === RecordType.Removed || type === RecordType.Snapshot;

/** True if `later` makes an earlier record of the same group unnecessary to write. */
function supersedes(later: RecordType, earlier: RecordType): boolean {
  if (later === RecordType.Removed) return true;
  // A snapshot replaces the entries before it, but not everything: an earlier snapshot may be the record that creates
  // the group, a removal ends an earlier replica, and the term and vote stay valid.
  return (
    later === RecordType.Snapshot &&
    earlier !== RecordType.Snapshot &&
    earlier !== RecordType.HardState &&
    earlier !== RecordType.Removed
  );
}

/** True if the compaction frees more bytes than its record takes. */
function savesSpace(state: GroupState, to: number): boolean {
  let bytes = 0;
  for (const extent of state.extents) if (extent.last <= to) bytes += extent.bytes;
  return bytes > COMPACTION_BATCH_BYTES;
}

function freesSpace(batch: Buffer): boolean {
  for (const { type } of recordsOf(batch)) {
    if (resetsGroup(type) || type === RecordType.Truncate) return true;
  }
  return false;
}

/**
 * Finds the last compaction in a group's blocked batch that covers only entries which are on disk and which the batch
 * does not truncate. It stops at a snapshot or removal, since later compactions refer to the log after that.
 */
function latestCompaction(batch: Buffer, table: GroupTable): RecordView | null {
  let latest: RecordView | null = null;
  let kept = Number.POSITIVE_INFINITY;
  for (const record of recordsOf(batch)) {
    const { type } = record;
    if (resetsGroup(type)) break;
    if (type === RecordType.Truncate) kept = Math.min(kept, record.body.readDoubleLE(0));
    if (type !== RecordType.Compacted) continue;
    const state = table.groups.get(record.group);
    const to = readPosition(record.body).index;
    if (state !== undefined && to <= Math.min(state.last, kept) && savesSpace(state, to)) latest = record;
  }
  return latest;
}

function batchOf(records: readonly Buffer[]): Buffer {
  const bytes = records.reduce((sum, record) => sum + record.length, BATCH_HEADER_BYTES);
  const batch = Buffer.alloc(alignUp(bytes));
  let at = BATCH_HEADER_BYTES;
  for (const record of records) at += record.copy(batch, at);
  return batch;
}
