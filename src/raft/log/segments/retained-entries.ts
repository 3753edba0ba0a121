/**
 * Locates compacted entries that a leader still has to send to a follower. Nothing about them is written to the log, so
 * recovery skips them like any compacted entry, and a restart needs no memory for them.
 */
import type { GroupId } from '../../core/index.ts';
import { type Extent, findExtent } from './extents.ts';
import { LogCorruptError, LogFormatError } from './log-error.ts';
import { readEntriesRange } from './record-bodies.ts';
import { RecordType, recordIsIntact, recordsAcrossBatches } from './record-codec.ts';
import type { OpenSegment } from './recovery.ts';
import type { StoredRun } from './stored-group.ts';

/** Neighboring records share a span up to this size. An object per record could take as much memory as its entries. */
const SPAN_BYTES = 128 * 1024;

/** Bytes of a segment that hold the entries from `first` to `last`, between records of other groups. */
type Span = Omit<Extent, 'body' | 'bytes'> & { end: number };

export class RetainedEntries {
  readonly #spans = new Map<GroupId, Span[]>();

  /** Retains exactly the entries in `(after, through]`. Those not yet retained are looked up in `extents`. */
  set(group: GroupId, after: number, through: number, extents: readonly Extent[]): void {
    const spans = this.#spans.get(group) ?? [];
    spans.splice(0, findExtent(spans, after + 1));
    const from = Math.max(after, spans.at(-1)?.last ?? 0) + 1;
    for (
      let i = findExtent(extents, from);
      from <= through && i < extents.length && extents[i]!.first <= through;
      i++
    ) {
      const extent = extents[i]!;
      add(spans, extent, Math.max(from, extent.first), Math.min(through, extent.last));
    }
    if (after < through) this.#spans.set(group, spans);
    else this.#spans.delete(group);
  }

  isIn(segment: number): boolean {
    for (const spans of this.#spans.values()) if (spans.some((span) => span.segment === segment)) return true;
    return false;
  }

  clear(): void {
    this.#spans.clear();
  }

  /** Reads about `maxBytes` of the log, from entry `from` on. Stops at an entry that is not retained or is corrupt. */
  read(group: GroupId, from: number, maxBytes: number, segments: readonly OpenSegment[]): StoredRun[] {
    const spans = this.#spans.get(group) ?? [];
    const runs: StoredRun[] = [];
    for (let i = findExtent(spans, from), next = from, readBytes = 0; i < spans.length && readBytes < maxBytes; i++) {
      const span = spans[i]!;
      const file = segments.find(({ segment }) => segment === span.segment)?.file;
      if (file === undefined || span.first > next) break;
      const found = runsIn(file.read(span.offset, span.end - span.offset), group, next, span.last);
      if (found.at(-1)?.last !== span.last) break;
      runs.push(...found);
      readBytes += span.end - span.offset;
      next = span.last + 1;
    }
    return runs;
  }
}

function add(spans: Span[], { segment, offset, bytes }: Extent, first: number, last: number): void {
  const end = offset + bytes;
  const span = spans.at(-1);
  if (span?.segment === segment && span.last + 1 === first && end >= span.end && end - span.offset <= SPAN_BYTES) {
    span.end = end;
    span.last = last;
  } else spans.push({ segment, offset, end, first, last });
}

/** Returns the group's consecutive entries from `from` up to `to`, or none if a record is corrupt. */
function runsIn(bytes: Buffer, group: GroupId, from: number, to: number): StoredRun[] {
  const runs: StoredRun[] = [];
  let seq: number | null = null;
  try {
    for (const record of recordsAcrossBatches(bytes)) {
      if (record.group !== group) continue;
      // The checksum does not cover the header. The sequence number reveals a record attributed to the wrong group.
      if ((seq !== null && record.seq !== seq + 1) || !recordIsIntact(record, bytes)) return [];
      seq = record.seq;
      if (record.type !== RecordType.Entries && record.type !== RecordType.Moved) continue;
      const range = readEntriesRange(record.body);
      addRun(runs, { first: Math.max(from, range.first), last: Math.min(to, range.last), body: record.body }, from);
    }
  } catch (error) {
    if (error instanceof LogCorruptError || error instanceof LogFormatError) return [];
    throw error;
  }
  return runs;
}

/** A later record replaces the entries from its first one on, as it did when it was written. */
function addRun(runs: StoredRun[], run: StoredRun, from: number): void {
  if (run.first > run.last || run.first > (runs.at(-1)?.last ?? from - 1) + 1) return;
  while (runs.length > 0 && runs.at(-1)!.first >= run.first) runs.pop();
  const before = runs.at(-1);
  if (before !== undefined && before.last >= run.first) runs[runs.length - 1] = { ...before, last: run.first - 1 };
  runs.push(run);
}
