/**
 * The synchronous core of the write-ahead log: appends batches, rolls over to new segments and reclaims old ones. The
 * caller decides when to sync.
 *
 * Each segment starts with the state of every group, so deleting older segments never loses an idle group's vote.
 */

import type { LogStats } from '../../ports.ts';
import { BatchEncoder } from './batch-encoder.ts';
import { BlockedWrites } from './blocked-writes.ts';
import { encodeEndMark, readEndMark } from './end-mark.ts';
import type { GroupTable, RecordPlace } from './group-table.ts';
import { LogFullError } from './log-error.ts';
import { isDiskFull, type LogFile, type LogFiles, writeZeros } from './log-files.ts';
import {
  BATCH_HEADER_BYTES,
  finishRecord,
  type RecordView,
  readRecord,
  recordsOf,
  SEGMENT_HEADER_BYTES,
  sealBatch,
  segmentName,
} from './record-codec.ts';
import { FIRST_SEGMENT, type OpenSegment, type Recovery, recover } from './recovery.ts';
import { RetainedEntries } from './retained-entries.ts';
import { SegmentCleaner } from './segment-cleaner.ts';
import { encodePreamble } from './segment-preamble.ts';
import { type StoredGroup, type StoredRun, takeStoredGroups } from './stored-group.ts';

export interface SegmentedLogOptions {
  readonly segmentBytes: number;
  /** Zeros to preallocate after the tail, so that most syncs need not update the file size. 0 disables it. */
  readonly zeroAheadBytes: number;
  /**
   * Further zeros that are written over only when the log cannot grow. No other program can take this space, so
   * elections and deletions continue on a full disk. Default 0.
   */
  readonly headroomBytes?: number;
  /** Eight random bytes; used when the log is new. */
  readonly salt: Buffer;
}

export const DEFAULT_SEGMENT_BYTES = 64 * 1024 * 1024;
export const DEFAULT_ZERO_AHEAD_BYTES = 256 * 1024;
/** Bytes copied out of an old segment per step while the disk is full. */
const FULL_COPY_BYTES = 1024 * 1024;
/**
 * The log stops writing before the disk is completely full, to leave the engines a reserve. Copying the live entries
 * out of an old segment frees more than it takes, so it continues until only this share of the reserve is left.
 */
const COPY_RESERVE_SHARE = 1 / 2;
/**
 * How far the log may grow into the engines' reserve, as a multiple of its headroom. If another program has taken that
 * reserve, stopping at once would block the deletions that free space.
 */
const OVERDRAFT_HEADROOMS = 3;
/** Retained entries give up their space at this multiple of the reserve, before clients' writes are rejected at 2. */
const RETAIN_RESERVE_SHARE = 2.5;

export interface OpenedLog {
  readonly log: SegmentedLog;
  readonly recovered: StoredGroup[];
  /** No log existed before. */
  readonly fresh: boolean;
}

export class SegmentedLog {
  readonly #files: LogFiles;
  readonly #endMark: LogFile;
  readonly #options: SegmentedLogOptions;
  readonly #salt: Buffer;
  readonly #table: GroupTable;
  readonly #segments: OpenSegment[];
  readonly #cleaner: SegmentCleaner;
  readonly #copies = new BatchEncoder();
  readonly #retained = new RetainedEntries();
  /** End of the preallocated zeros in the last segment. */
  #allocated = 0;
  #synced = 0;
  #preambleEnd = SEGMENT_HEADER_BYTES;
  #endsWithMarker = false;
  /** The segments before this one are being emptied. */
  #shrinkBefore = 0;
  readonly #blocked = new BlockedWrites();
  /** The size of the log when free space became low. Null while it is not. */
  #lowAtBytes: number | null = null;
  #starved = false;
  #syncs = 0;
  #records = 0;

  /** Recovers or creates the log. Throws `LogCorruptError`, `LogFullError` or an I/O error. */
  static open(files: LogFiles, options: SegmentedLogOptions): OpenedLog {
    const endMark = files.openEndMark();
    try {
      return SegmentedLog.#recover(files, endMark, options);
    } catch (error) {
      endMark.close();
      throw error;
    }
  }

  static #recover(files: LogFiles, endMark: LogFile, options: SegmentedLogOptions): OpenedLog {
    const recovery = recover(files, readEndMark(endMark));
    if (recovery.fresh && endMark.sizeBytes() > 0) {
      // After a crash during the creation of the first segment, an earlier log's mark would make it look truncated.
      endMark.truncate(0);
      endMark.sync();
    }
    const recovered = takeStoredGroups(recovery.table);
    const log = new SegmentedLog(files, endMark, options, recovery);
    if ((recovery.segments.length === 0 || recovery.foundCorruption) && log.#roll(0) === 'full') {
      throw new LogFullError(`the disk is full: cannot open the log in ${files.directory}`);
    }
    log.#writeEndMark();
    // The mark may have moved back. If a power cut restored the old one, the rebuilt groups would count as corrupt.
    if (recovery.foundCorruption) endMark.sync();
    return { log, recovered, fresh: recovery.fresh };
  }

  private constructor(files: LogFiles, endMark: LogFile, options: SegmentedLogOptions, recovery: Recovery) {
    const { table, segments, salt } = recovery;
    if (options.segmentBytes < 2 * SEGMENT_HEADER_BYTES || options.segmentBytes > 1024 ** 3) {
      throw new Error(`segmentBytes must be from ${2 * SEGMENT_HEADER_BYTES} to ${1024 ** 3}`);
    }
    this.#files = files;
    this.#endMark = endMark;
    this.#options = options;
    this.#table = table;
    this.#segments = segments;
    this.#salt = salt ?? options.salt;
    this.#cleaner = new SegmentCleaner(table);
    const head = segments.at(-1);
    if (head === undefined) return;
    this.#allocated = head.file.sizeBytes();
    // After a process crash, what recovery has read may exist only in the page cache, and replicas are about to act on
    // it. The directory is synced too: if a later segment that the crashed process deleted reappeared after a power
    // cut, it would be replayed on top of the newer records written here.
    files.syncDirectory();
    head.file.sync();
    this.#synced = head.lengthBytes;
  }

  /** See `LogStorage.exhausted`. */
  get exhausted(): boolean {
    return this.#starved && this.#allocated - this.#head.lengthBytes - this.#reserve < this.#headroom / 2;
  }

  /** See `LogStorage.starved`. */
  get starved(): boolean {
    return this.#starved;
  }

  get #head(): OpenSegment {
    return this.#segments[this.#segments.length - 1]!;
  }

  /**
   * Writes batches from `BatchEncoder.take`, filling in their headers. They are durable after `sync`.
   *
   * Returns 'full' if the disk has no space. The log then keeps a copy, and the caller must call `retry` or `append`
   * until one returns 'ok'. Throws on other I/O errors, after which the log must be abandoned.
   */
  append(batches: readonly Buffer[]): 'ok' | 'full' {
    if (this.#blocked.empty && this.#tryToWrite(batches)) return 'ok';
    this.#blocked.add(batches, this.#table);
    return this.retry();
  }

  /** Frees what space it can and writes the blocked batches. Returns 'full' if any remain. */
  retry(): 'ok' | 'full' {
    // Writing some of the batches may free space for the rest.
    for (let progressed = true; progressed && !this.#blocked.empty;) {
      this.#writeCompactions();
      this.#reclaimAll();
      // Only sealed segments can be deleted, and on a full disk no write will fill the last one. If it is mostly
      // garbage, it is sealed early.
      if (this.shrink()) this.#reclaimAll();
      progressed = this.#blocked.writeTo(
        (batch, frees) => (frees && this.#writeToReserve(batch)) || this.#tryToWrite([batch]),
      );
    }
    return this.#blocked.empty ? 'ok' : 'full';
  }

  /** Writes compaction records ahead of the blocked writes, since they may free the space that those need. */
  #writeCompactions(): void {
    const batch = this.#blocked.compactions(this.#table);
    if (batch !== null) this.#writeToReserve(batch);
  }

  /** Writes a batch that frees space into the current segment, using the reserve and ignoring the size limit. */
  #writeToReserve(batch: Buffer): boolean {
    const fits = this.#allocate(batch.length, 0);
    if (fits) this.#put([batch], batch.length);
    return fits;
  }

  /**
   * Deletes old segments on a full disk, copying their live entries where that pays. It stops at the segment that was
   * the last one when it began, or it would copy its own copies forever.
   */
  #reclaimAll(): void {
    this.#retained.clear();
    for (const before = this.#head.segment; ;) {
      this.sync();
      if (this.#hasDeadSegment()) this.#removeOldest();
      else if (!this.#isWorthCopying(before) || !this.#copyOldest()) return;
    }
  }

  #isWorthCopying(before: number): boolean {
    const { segment, lengthBytes } = this.#segments[0]!;
    return segment < before && (2 * this.#oldestLive() < lengthBytes || this.#isCleaningDue());
  }

  /** Returns false if there is no space for the copies. */
  #copyOldest(): boolean {
    const copies = this.#copiesOfOldest(FULL_COPY_BYTES);
    if (this.#tryToWrite([copies], COPY_RESERVE_SHARE)) return true;
    return 2 * this.#oldestLive() <= this.#reserve && this.#writeToReserve(copies);
  }

  #oldestLive(): number {
    return this.#table.liveBytes.get(this.#segments[0]!.segment) ?? 0;
  }

  /** Returns false if there is no space. */
  #tryToWrite(batches: readonly Buffer[], reserveShare = 1): boolean {
    let bytes = 0;
    for (const batch of batches) bytes += batch.length;
    const hasGrown = this.#grow(bytes, reserveShare);
    // Only new records may use the headroom, not copies.
    if (reserveShare === 1) this.#starved = !hasGrown && this.#headroom > 0;
    const fits = this.#head.lengthBytes + bytes + this.#reserve <= this.#allocated;
    if (!hasGrown && !(fits && this.#starved && reserveShare === 1)) return false;
    this.#put(batches, bytes);
    return true;
  }

  /** Makes room for `bytes` in addition to the headroom. Returns false if there is no space. */
  #grow(bytes: number, reserveShare: number): boolean {
    // Near a full disk the log leaves the remaining space to the engines. A write that lets an engine be deleted is
    // exempt, because waiting would keep that engine's space from ever being freed.
    if (!this.#blocked.freesEngine && !this.#mayGrow(bytes, reserveShare)) return false;
    if (bytes > 0 && this.#mustRoll(bytes) && this.#roll(bytes) === 'full') return false;
    return this.#allocate(bytes, this.#reserve + this.#headroom);
  }

  #mayGrow(bytes: number, reserveShare: number): boolean {
    const isLow = this.#files.isLowOnSpace?.(reserveShare) === true;
    if (!isLow && reserveShare === 1) this.#lowAtBytes = null;
    if (!isLow || this.#headroom === 0) return !isLow;
    const logBytes = this.stats().bytes;
    this.#lowAtBytes ??= logBytes;
    return logBytes + bytes <= this.#lowAtBytes + OVERDRAFT_HEADROOMS * this.#headroom;
  }

  get #headroom(): number {
    return this.#options.headroomBytes ?? 0;
  }

  /**
   * Writes batches at the tail. The table is updated first and cannot be rolled back, so the write must not run out of
   * space.
   */
  #put(batches: readonly Buffer[], bytes: number): void {
    const head = this.#head;
    if (head.lengthBytes + bytes > this.#allocated) throw new Error('invariant: a write beyond the allocated space');
    this.#place(batches);
    head.file.write(batches, head.lengthBytes);
    head.lengthBytes += bytes;
    this.#endsWithMarker = false;
  }

  /**
   * Makes all writes durable. No vote or entry may be acknowledged before this returns (dissertation section 3.8). If
   * it throws, the log must be abandoned: the kernel may have dropped the unwritten pages, and a retry could report
   * success for them.
   */
  sync(): void {
    const head = this.#head;
    if (this.#synced === head.lengthBytes) return;
    head.file.sync();
    this.#syncs++;
    this.#synced = head.lengthBytes;
    this.#writeEndMark();
  }

  #writeEndMark(): void {
    const groups = [...this.#table.groups.keys()];
    const mark = encodeEndMark({ salt: this.#salt, segment: this.#head.segment, offset: this.#synced, groups });
    try {
      this.#endMark.write([mark], 0);
    } catch (error) {
      // An outdated mark only detects less, which is no reason to stop the log.
      if (!isDiskFull(error)) throw error;
    }
  }

  /** True if nothing has been written since the last `writeSyncMarker`. */
  get endsWithMarker(): boolean {
    return this.#endsWithMarker;
  }

  /**
   * Writes an empty batch that records the last sync. Call it when idle: without it, corruption in the last batches
   * would look like a torn tail.
   */
  writeSyncMarker(): void {
    const head = this.#head;
    if (this.#endsWithMarker || !this.#blocked.empty || this.#synced !== head.lengthBytes) return;
    const batch = Buffer.alloc(BATCH_HEADER_BYTES);
    if (!this.#allocate(batch.length)) return;
    this.#put([batch], batch.length);
    this.#endsWithMarker = true;
  }

  /**
   * Restores the headroom, and deletes the oldest segment or copies about `budgetBytes` of its live entries. Returns
   * true if there may be more to do. The caller syncs before and after.
   */
  maintain(budgetBytes: number): boolean {
    const lacksHeadroom = this.#head.lengthBytes + this.#headroom > this.#allocated;
    if (this.#blocked.empty && (this.#starved || lacksHeadroom)) this.#starved = !this.#grow(0, 1);
    if (!this.#blocked.empty || this.#segments.length < 2 || this.#synced !== this.#head.lengthBytes) return false;
    if (this.#retained.isIn(this.#segments[0]!.segment)) {
      if (this.#files.isLowOnSpace?.(RETAIN_RESERVE_SHARE) !== true) return false;
      this.#retained.clear();
    }
    if (this.#hasDeadSegment()) {
      this.#removeOldest();
      return true;
    }
    return this.#isCleaningDue() && this.#tryToWrite([this.#copiesOfOldest(budgetBytes)], COPY_RESERVE_SHARE);
  }

  /** See `LogStorage.retain`. Call it before appending the record that compacts the entries. */
  retain(group: number, after: number, through: number): void {
    this.#retained.set(group, after, through, this.#table.groups.get(group)?.extents ?? []);
  }

  /** See `LogStorage.readRetained`. Throws on an I/O error. */
  readRetained(group: number, from: number, maxBytes: number): StoredRun[] {
    return this.#retained.read(group, from, maxBytes, this.#segments);
  }

  /** If three quarters of the log are garbage, starts a segment, marks the others for cleaning and returns true. */
  shrink(): boolean {
    if (this.#segments[0]!.segment < this.#shrinkBefore) return false;
    const allowanceBytes = this.#preambleEnd + this.#options.segmentBytes / 16;
    if (this.stats().bytes <= 4 * this.#table.liveBytesTotal + allowanceBytes || this.#roll(0) === 'full') return false;
    this.sync();
    this.#shrinkBefore = this.#head.segment;
    return true;
  }

  #copiesOfOldest(budgetBytes: number): Buffer {
    this.#cleaner.copyFrom(this.#segments[0]!, budgetBytes, this.#copies);
    const batch = this.#copies.take();
    if (batch === null) throw new Error('invariant: a segment has live bytes but no extents');
    return batch;
  }

  /** True if the oldest segment is sealed and has no live entries. */
  #hasDeadSegment(): boolean {
    return this.#segments.length > 1 && !this.#table.liveBytes.has(this.#segments[0]!.segment);
  }

  #removeOldest(): void {
    // The segment is dead only because of later compactions or copies. If a power cut lost those, its entries would be
    // missing.
    if (this.#synced !== this.#head.lengthBytes) throw new Error('invariant: a segment is deleted before a sync');
    const oldest = this.#segments.shift()!;
    oldest.file.close();
    this.#files.remove(segmentName(oldest.segment));
    this.#files.syncDirectory();
  }

  stats(): LogStats {
    let bytes = 0;
    for (const segment of this.#segments) bytes += segment.lengthBytes;
    return { segments: this.#segments.length, bytes, syncs: this.#syncs, records: this.#records };
  }

  /** Syncs and closes the log. After a failure, call `abandon` instead. */
  close(): void {
    try {
      if (this.#blocked.empty) {
        this.sync();
        this.writeSyncMarker();
        this.sync();
      }
    } finally {
      this.abandon();
    }
  }

  /** Closes the files without syncing. A sync that follows a failed one could falsely report success. */
  abandon(): void {
    for (const segment of this.#segments) segment.file.close();
    this.#endMark.close();
  }

  /** True while shrinking, or if more than half of the log is garbage, beyond an allowance of three segments. */
  #isCleaningDue(): boolean {
    if (this.#segments[0]!.segment < this.#shrinkBefore) return true;
    return this.stats().bytes > 2 * this.#table.liveBytesTotal + 3 * this.#options.segmentBytes;
  }

  /** A batch larger than a segment is written to an empty one, since rolling over again would not help. */
  #mustRoll(bytes: number): boolean {
    const { lengthBytes } = this.#head;
    return lengthBytes + bytes > this.#options.segmentBytes && lengthBytes > this.#preambleEnd;
  }

  /** Assigns sequence numbers, applies the records to the table and fills in the batch headers. */
  #place(batches: readonly Buffer[]): void {
    const head = this.#head;
    let offset = head.lengthBytes;
    for (const batch of batches) {
      const place = { segment: head.segment, offset, keepBodies: false };
      for (const blank of recordsOf(batch)) this.#placeRecord(batch, blank, place);
      this.#seal(batch, head.segment, offset, this.#synced);
      offset += batch.length;
    }
  }

  #placeRecord(batch: Buffer, blank: RecordView, place: RecordPlace): void {
    finishRecord(batch, blank.at, this.#table.nextSeq(blank.group, place));
    this.#table.apply(readRecord(batch, blank.at, batch.length)!, place);
    // Recovery applies the same records to the same table. What it would take for corruption must not reach the disk.
    const corruption = this.#table.groups.get(blank.group)?.corruption ?? null;
    if (corruption !== null) throw new Error(`invariant: ${corruption}`);
    this.#records++;
  }

  #seal(batch: Buffer, segment: number, offset: number, synced: number): void {
    sealBatch(batch, { salt: this.#salt, segment, offset, synced, digest: this.#table.digest });
  }

  /** Preallocated bytes reserved for records that free space, so that they fit on a full disk. */
  get #reserve(): number {
    return this.#options.zeroAheadBytes >> 2;
  }

  /**
   * Preallocates zeros so that writing `bytes` at the tail cannot run out of space. Returns false if the disk is full.
   */
  #allocate(bytes: number, reserve = this.#reserve): boolean {
    const head = this.#head;
    const need = head.lengthBytes + bytes + reserve;
    if (need <= this.#allocated) return true;
    const ahead = head.lengthBytes + bytes + this.#options.zeroAheadBytes + (reserve > 0 ? this.#headroom : 0);
    const wanted = Math.max(need, Math.min(ahead, this.#options.segmentBytes + reserve));
    for (const target of wanted > need ? [wanted, need] : [need]) {
      try {
        writeZeros(head.file, this.#allocated, target);
        this.#allocated = target;
        return true;
      } catch (error) {
        if (!isDiskFull(error)) throw error;
        head.file.truncate(this.#allocated);
      }
    }
    return false;
  }

  /** Seals the last segment and creates the next, with space for `bytes`. */
  #roll(bytes: number): 'ok' | 'full' {
    const head = this.#segments.at(-1);
    if (head !== undefined) {
      // Sealing gives up the headroom, which another program could take. A blocked log has no use for it anyway.
      if (this.#blocked.empty && (this.#files.freeBytes?.() ?? Infinity) < this.#headroom) return 'full';
      this.sync();
      this.writeSyncMarker();
      head.file.truncate(head.lengthBytes);
      this.#allocated = head.lengthBytes;
      head.file.sync();
      this.#synced = head.lengthBytes;
    }
    const segment = head === undefined ? FIRST_SEGMENT : head.segment + 1;
    const opened = this.#open(segment, head ?? null, bytes);
    if (opened === null) {
      // The old segment stays the last one. Sealing has cut off its reserve, which records that free space will need.
      if (head !== undefined) this.#allocate(0);
      return 'full';
    }
    this.#segments.push(opened);
    this.#allocated = opened.lengthBytes + bytes + this.#reserve;
    this.#preambleEnd = opened.lengthBytes;
    this.#synced = opened.lengthBytes - BATCH_HEADER_BYTES;
    this.#endsWithMarker = true;
    return 'ok';
  }

  /**
   * Creates a segment with a durable preamble and an unsynced sync marker. `maintain` deletes nothing until the marker
   * is synced, which recovery relies on. Returns null, after cleaning up, if the disk is full.
   */
  #open(segment: number, previous: OpenSegment | null, bytes: number): OpenSegment | null {
    const name = segmentName(segment);
    // Recovery leaves an unused first segment in place.
    const exists = previous === null && this.#files.list().includes(name);
    let file: LogFile | null = null;
    try {
      file = exists ? this.#files.open(name) : this.#files.create(name);
      file.truncate(0);
      const preamble = encodePreamble(this.#table, {
        segment,
        salt: this.#salt,
        previousSegment: previous?.segment ?? 0,
        previousLength: previous?.lengthBytes ?? 0,
      });
      file.write([preamble], 0);
      file.sync();
      this.#files.syncDirectory();
      const marker = Buffer.alloc(BATCH_HEADER_BYTES);
      this.#seal(marker, segment, preamble.length, preamble.length);
      file.write([marker], preamble.length);
      // A new log has no groups, so the marker is its first batch. If a power cut kept the zeros below but lost the
      // marker, recovery would find a long file without a valid batch and report corruption.
      if (previous === null) file.sync();
      const lengthBytes = preamble.length + marker.length;
      writeZeros(file, lengthBytes, lengthBytes + bytes + this.#reserve);
      return { segment, file, lengthBytes };
    } catch (error) {
      if (exists) file?.truncate(0);
      file?.close();
      if (!isDiskFull(error)) throw error;
      if (file !== null && !exists) this.#files.remove(name);
      this.#files.syncDirectory();
      return null;
    }
  }
}
