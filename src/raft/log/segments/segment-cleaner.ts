/** Copies live entries out of an old segment, so that idle groups do not prevent its deletion. */
import type { Entry } from '../../core/index.ts';
import type { BatchEncoder } from './batch-encoder.ts';
import { findExtent } from './extents.ts';
import type { GroupTable } from './group-table.ts';
import { LogCorruptError } from './log-error.ts';
import { readEntries } from './record-bodies.ts';
import { RecordType, readRecord, recordIsIntact } from './record-codec.ts';
import type { OpenSegment } from './recovery.ts';

interface Job {
  readonly group: number;
  readonly index: number;
}

export class SegmentCleaner {
  readonly #table: GroupTable;
  #segment = 0;
  #jobs: Job[] = [];

  constructor(table: GroupTable) {
    this.#table = table;
  }

  /** Encodes about `budgetBytes` of live entries, at least one if any exist. Throws `LogCorruptError`. */
  copyFrom(segment: OpenSegment, budgetBytes: number, into: BatchEncoder): void {
    // Every job left from an earlier call may be obsolete by now. The second round then plans again.
    for (let round = 0; round < 2 && into.empty; round++) {
      if (this.#segment !== segment.segment || this.#jobs.length === 0) this.#plan(segment.segment);
      while (this.#jobs.length > 0 && (into.empty || into.bytes < budgetBytes))
        this.#copy(this.#jobs.pop()!, segment, into);
    }
  }

  #plan(segment: number): void {
    this.#segment = segment;
    this.#jobs = [];
    for (const state of this.#table.groups.values()) {
      for (const extent of state.extents) {
        if (extent.segment === segment) this.#jobs.push({ group: state.group, index: extent.last });
      }
    }
  }

  /** Looks the extent up again, since it may have changed after the job was planned. */
  #copy(job: Job, segment: OpenSegment, into: BatchEncoder): void {
    const extents = this.#table.groups.get(job.group)?.extents ?? [];
    const extent = extents[findExtent(extents, job.index)];
    if (extent === undefined || extent.segment !== segment.segment) return;
    const bytes = segment.file.read(extent.offset, extent.bytes);
    const record = bytes.length === extent.bytes ? readRecord(bytes, 0, bytes.length) : null;
    if (record === null || record.group !== job.group || !recordIsIntact(record, bytes)) {
      throw new LogCorruptError(`segment ${segment.segment} of the log is corrupt at byte ${extent.offset}`);
    }
    const entries: Entry[] = [];
    readEntries(record.body, extent.first, extent.last, entries);
    into.entries(job.group, entries, RecordType.Moved);
  }
}
