/**
 * A shard's recent changes, for watchers. The events of consecutive entries form a row, written atomically with the
 * data. Rows differ between replicas, so they stay out of the state hash; the events above the floor are the same.
 *
 * Rows are numbered consecutively. They can therefore be searched and deleted by key alone, and read before they have
 * reached the engine. Both kinds of row are framed by checked-row.ts.
 *
 *   head := floor:f64 first_row:f64
 *   row  := after:f64 last:f64 clock_ms:f64 offset:f64 event+    -- see event-codec.ts
 */
import type { StateRows } from '../../../../raft/index.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { readCheckedRow, writeCheckedRow } from '../format/checked-row.ts';
import { type NewEvent, writeEvent } from '../format/event-codec.ts';
import { historyKey, Table, tableStart } from '../format/key-layout.ts';

/** Sorts before the rows, so that a scan of the previous table stops here instead of stepping over trimmed rows. */
const HEAD_KEY = tableStart(Table.History);
/** A row ends with the entry that reaches this size, with the engine batch, or when a watcher reads. */
const ROW_BYTES = 32 * 1024;
/** Reads and trims are synchronous. These limits keep one of them from blocking the event loop for long. */
const ROWS_PER_READ = 128;
const ENTRIES_PER_TRIM = 1_024;
const READ_AHEAD_ROWS = 15;

/** Holds all events of the log entries in `(after, last]`. */
interface Row {
  readonly after: number;
  readonly last: number;
  readonly clockMs: number;
  /** The row's extent in a running count of bytes. */
  readonly offset: number;
  readonly endOffset: number;
  readonly events: Buffer;
}

export interface HistoryLimits {
  /** Unix time of the oldest event to keep. */
  readonly sinceMs: number;
  readonly maxBytes: number;
}

export class History {
  readonly #rows: StateRows;
  #floor = 0;
  #firstRow = 0;
  #nextRow = 0;
  #oldest: Row | null = null;
  #newest: Row | null = null;
  #pending: ByteWriter | null = null;
  #roundClockMs = 0;
  #entryIndex = 0;
  #lastEventIndex = 0;
  readonly #roundListeners = new Set<() => void>();

  constructor(rows: StateRows) {
    this.#rows = rows;
  }

  /** Throws `CorruptStateError`, as does every method that reads rows. */
  open(): void {
    const head = this.#rows.peek(HEAD_KEY);
    if (head !== undefined) {
      const reader = readHistoryRow(HEAD_KEY, head);
      this.#floor = reader.count('floor');
      this.#firstRow = reader.count('first row');
    }
    const isAbsent = (number: number): boolean => this.#rows.peek(historyKey(number)) === undefined;
    // The number of the last row is not stored, which saves a write per row. Find a number past it, then bisect.
    let span = 0;
    while (!isAbsent(this.#firstRow + span)) span = 2 * span + 1;
    this.#nextRow = firstWhere(this.#firstRow, this.#firstRow + span, isAbsent);
    this.#loadEnds();
  }

  /** Events up to this log index can no longer be read. */
  get floor(): number {
    return this.#floor;
  }

  /** The end of the newest row in a running count of bytes. */
  get endOffset(): number {
    return this.#newest?.endOffset ?? 0;
  }

  get bytes(): number {
    return this.endOffset - (this.#oldest?.offset ?? 0) + (this.#pending?.length ?? 0);
  }

  /** Call before each entry is applied. */
  beginEntry(index: number, clockMs: number): void {
    if (this.#pending !== null && this.#pending.length >= ROW_BYTES) this.writeRow(clockMs);
    this.#entryIndex = index;
  }

  append(event: NewEvent): void {
    // Readers take a row as complete up to its last entry, and would skip a later event of that entry.
    if (this.#entryIndex <= (this.#newest?.last ?? -1)) throw new Error('invariant: an event precedes the newest row');
    // Rows tend to be of similar size, and growing the buffer step by step would copy each event several times.
    this.#pending ??= new ByteWriter(Math.min(2 * ROW_BYTES, 2 * (this.#newest?.events.length ?? 128)));
    writeEvent(this.#pending, this.#entryIndex, event);
    this.#lastEventIndex = this.#entryIndex;
  }

  endRound(clockMs: number): void {
    this.#roundClockMs = clockMs;
    for (const listener of this.#roundListeners) listener();
  }

  /** Calls `listener` during every apply round, so it must only schedule work. Returns a function to unsubscribe. */
  onRound(listener: () => void): () => void {
    this.#roundListeners.add(listener);
    return () => this.#roundListeners.delete(listener);
  }

  /** Ends the current row, if it has events. */
  writeRow(clockMs: number): void {
    if (this.#pending === null) return;
    const events = this.#pending.done();
    const after = this.#newest?.last ?? this.#floor;
    const last = this.#lastEventIndex;
    const offset = this.endOffset;
    const key = historyKey(this.#nextRow++);
    const row = writeCheckedRow(key, (writer) => writer.f64(after).f64(last).f64(clockMs).f64(offset).raw(events));
    this.#rows.put(key, row);
    this.#pending = null;
    this.#newest = { after, last, clockMs, offset, endOffset: offset + row.length, events };
    this.#oldest ??= this.#newest;
  }

  /**
   * Returns about `maxBytes` of encoded events that follow the log index `after`, which must not be below the floor.
   * Earlier events of the same row are included. `through` is the last index covered, or null if no events remain.
   */
  read(after: number, maxBytes: number): { readonly events: Buffer; readonly through: number | null } {
    this.writeRow(this.#roundClockMs);
    const parts: Buffer[] = [];
    let through = after;
    let number = this.#rowAfter(after);
    for (let bytes = 0; number < this.#nextRow && bytes < maxBytes && parts.length < ROWS_PER_READ; number++) {
      const { events, last } = this.#row(number, READ_AHEAD_ROWS);
      parts.push(events);
      bytes += events.length;
      through = last;
    }
    return { events: Buffer.concat(parts), through: number < this.#nextRow ? through : null };
  }

  /**
   * Returns the log index from which `read` yields the events since `sinceMs`, and the time before which events may
   * have been trimmed, or 0. Rows below the floor count, so that an interrupted recovery finds them again.
   */
  locateTime(sinceMs: number): { readonly after: number; readonly keptSinceMs: number } {
    this.writeRow(this.#roundClockMs);
    const first = firstWhere(this.#firstRow, this.#nextRow, (number) => this.#row(number).clockMs >= sinceMs);
    const after = first < this.#nextRow ? this.#row(first).after : (this.#newest?.last ?? this.#floor);
    return { after, keptSinceMs: this.#floor === 0 ? 0 : (this.#oldest?.clockMs ?? Number.MAX_SAFE_INTEGER) };
  }

  /** True if a trim is due. Cheap enough to poll, because the oldest row is in memory. */
  exceeds(limits: HistoryLimits): boolean {
    return this.#oldest !== null && !this.#isWithin(this.#oldest, limits);
  }

  /** Returns the lowest floor that brings the history up to `endOffset` within the limits. */
  floorFor(limits: HistoryLimits, endOffset = this.endOffset): number {
    const kept = firstWhere(this.#firstRow, this.#nextRow, (number) =>
      this.#isWithin(this.#row(number), limits, endOffset),
    );
    return kept === this.#firstRow ? this.#floor : this.#row(kept - 1).last;
  }

  /** True if a trim to `floor` would delete a row. */
  hasRowsUpTo(floor: number): boolean {
    return this.#oldest !== null && this.#oldest.last <= floor;
  }

  /**
   * Returns the floor for the next trim on the way to `floor`. The step is limited in entries rather than rows: every
   * replica applies it, and one of them may have a row per entry where the leader has a single row.
   */
  stepTowards(floor: number): number {
    return Math.min(floor, (this.#oldest?.last ?? floor) + ENTRIES_PER_TRIM);
  }

  #isWithin({ clockMs, offset }: Row, { sinceMs, maxBytes }: HistoryLimits, endOffset = this.endOffset): boolean {
    return clockMs >= sinceMs && endOffset - offset <= maxBytes;
  }

  /** Returns the number of the first row that a trim keeps, after reading all rows that the trim will read. */
  locateTrim(floor: number, clockMs: number): number {
    // A replica that is catching up can apply an event and its trim in the same batch. End the current row first, or
    // the trim would miss those events, and leave a row that lies entirely below the floor.
    this.writeRow(clockMs);
    const kept = this.#rowAfter(floor);
    if (kept < this.#nextRow) this.#row(kept);
    return kept;
  }

  /** Raises the floor and deletes the rows that have no event above it. */
  trim(floor: number, clockMs: number): void {
    const kept = this.locateTrim(floor, clockMs);
    while (this.#firstRow < kept) this.#rows.delete(historyKey(this.#firstRow++));
    this.expire(floor);
    this.#loadEnds();
  }

  /** Raises the floor in constant time. The rows below it stay until they are trimmed. */
  expire(floor: number): void {
    this.#floor = Math.max(this.#floor, floor);
    const head = writeCheckedRow(HEAD_KEY, (writer) => writer.f64(this.#floor).f64(this.#firstRow));
    this.#rows.put(HEAD_KEY, head);
  }

  /** Begins an empty history in a checkpoint that still has the rows of `source`. Returns its first row number. */
  startAfter(source: History): number {
    this.#firstRow = source.#nextRow;
    this.#nextRow = source.#nextRow;
    this.expire(0);
    return this.#firstRow;
  }

  #loadEnds(): void {
    const isEmpty = this.#firstRow === this.#nextRow;
    this.#oldest = isEmpty ? null : this.#row(this.#firstRow);
    this.#newest = isEmpty ? null : this.#row(this.#nextRow - 1);
  }

  /** Returns the number of the first row with an event after `index`. */
  #rowAfter(index: number): number {
    const newest = this.#newest;
    if (newest === null || index >= newest.last) return this.#nextRow;
    // Each probe may read the engine. Every row covers at least one entry, so the distance from `index` to either end
    // of the history bounds the row number, and a reader near an end needs few probes or none.
    const end = this.#nextRow - 1;
    const start = Math.max(this.#firstRow, end - Math.max(0, newest.after - index));
    const latest = this.#firstRow + Math.max(0, index + 1 - this.#oldest!.last);
    return firstWhere(start, Math.min(end, latest), (number) => this.#row(number).last > index);
  }

  #row(number: number, readAhead = 0): Row {
    if (this.#newest !== null && number === this.#nextRow - 1) return this.#newest;
    const key = historyKey(number);
    const row = this.#rows.peek(key, () => Array.from({ length: readAhead }, (_, i) => historyKey(number + 1 + i)));
    if (row === undefined) throw new CorruptStateError(`history row ${number} is missing`);
    const reader = readHistoryRow(key, row);
    const after = reader.count('after');
    const last = reader.count('last');
    const clockMs = reader.count('clock');
    const offset = reader.count('offset');
    const events = reader.raw(reader.remaining, 'events');
    return { after, last, clockMs, offset, endOffset: offset + row.length, events };
  }
}

/** Throws `CorruptStateError`. */
export const readHistoryRow = (key: Buffer, row: Buffer) => readCheckedRow(key, row, 'a history row');

/**
 * Binary search for the first number in `[start, end)` that satisfies `test`. Returns `end` if there is none. It probes
 * multiples of powers of two, so a search that starts over with other bounds needs the rows that it has already loaded.
 */
function firstWhere(start: number, end: number, test: (number: number) => boolean): number {
  let low = start;
  for (let high = end, step = 2 ** Math.ceil(Math.log2(end - start)); low < high;) {
    const middle = Math.ceil(low / step) * step;
    if (middle >= high) step /= 2;
    else if (test(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}
