/**
 * Recovers the log at startup: replays all segments into a `GroupTable`, notes corruption and truncates a torn tail. A
 * log that ends before its end mark is not torn: it has lost synced records.
 *
 * A last segment that is barely longer than its preamble and shows no sync comes from an interrupted rollover, and is
 * deleted. If its predecessor is gone, however, its preamble must have been durable. Recovery then fails if it is
 * unreadable, because an empty log would let groups be recreated without their votes and entries.
 */
import type { EndMark } from './end-mark.ts';
import { missingGroup, sameDigest } from './group-digest.ts';
import { GroupTable } from './group-table.ts';
import { LogCorruptError } from './log-error.ts';
import type { LogFile, LogFiles } from './log-files.ts';
import {
  decodeSegmentHeader,
  recordsOf,
  SEGMENT_HEADER_BYTES,
  type SegmentHeader,
  segmentName,
  segmentOfName,
} from './record-codec.ts';
import { encodePreamble } from './segment-preamble.ts';
import { type ScannedBatch, type SegmentScan, scanSegment } from './segment-scan.ts';

export interface OpenSegment {
  readonly segment: number;
  readonly file: LogFile;
  /** Bytes in use. The last segment's file may continue with preallocated zeros. */
  lengthBytes: number;
}

export interface Recovery {
  readonly table: GroupTable;
  /** In order; empty for a new log. */
  readonly segments: OpenSegment[];
  /** No segment file existed. */
  readonly fresh: boolean;
  /** Null for a new log. */
  readonly salt: Buffer | null;
  /** New corruption was found. A new segment must record the result before anything else is written. */
  readonly foundCorruption: boolean;
}

export const FIRST_SEGMENT = 1;

/**
 * `provenPreamble` estimates a preamble's size from the replayed table. The real one may also hold the descriptions of
 * corrupt groups.
 */
const PREAMBLE_SLACK_BYTES = 4096;

interface Candidate extends OpenSegment {
  readonly name: string;
  readonly header: SegmentHeader | null;
}

/** Throws `LogCorruptError` if a segment belongs to another log, or if lost groups cannot be identified. */
export function recover(files: LogFiles, mark: EndMark | null): Recovery {
  const candidates: Candidate[] = [];
  try {
    return recoverFrom(files, candidates, mark);
  } catch (error) {
    for (const candidate of candidates) candidate.file.close();
    throw error;
  }
}

function recoverFrom(files: LogFiles, candidates: Candidate[], found: EndMark | null): Recovery {
  openCandidates(files, candidates);
  const fresh = candidates.length === 0;
  const salt = saltOf(files, candidates);
  // The mark may be left from a log that this one has replaced.
  const mark = fresh || (salt !== null && found?.salt.equals(salt) !== true) ? null : found;
  const table = new GroupTable();
  const replay: Replay = { table, salt, mark, last: null, lastHasHole: false };
  for (let i = 0; i < candidates.length - 1; i++) replaySealed(replay, candidates, i);
  replayLast(files, replay, candidates);
  if (candidates.length > 0 && salt === null) {
    throw new LogCorruptError(`${files.directory}: no segment of the log has a readable header`);
  }
  findLostGroups(files, table, replay.last);
  const isShort = noteLostEnd(replay);
  const known = corruptCount(table);
  table.finishRecovery();
  const foundCorruption = isShort || replay.lastHasHole || corruptCount(table) > known;
  return { fresh, table, segments: candidates, salt: candidates.length === 0 ? null : salt, foundCorruption };
}

interface Replay {
  readonly table: GroupTable;
  readonly salt: Buffer | null;
  readonly mark: EndMark | null;
  /** The last batch replayed. */
  last: ScannedBatch | null;
  lastHasHole: boolean;
}

function saltOf(files: LogFiles, candidates: readonly Candidate[]): Buffer | null {
  let salt: Buffer | null = null;
  for (const { header, name } of candidates) {
    if (header === null) continue;
    if (salt !== null && !salt.equals(header.salt)) {
      throw new LogCorruptError(`${files.directory}: ${name} is from another log than the segments before it`);
    }
    salt = header.salt;
  }
  return salt;
}

function replaySealed(replay: Replay, candidates: readonly Candidate[], i: number): void {
  const candidate = candidates[i]!;
  noteMissing(replay.table, candidates, i);
  const bytes = candidate.file.read(0, candidate.file.sizeBytes());
  const sealed = sealedLength(candidate, candidates[i + 1]!, bytes.length);
  const scan = scanSegment(bytes, candidate.segment, replay.salt, sealed, candidate.name);
  applyScan(replay, candidate, bytes, scan);
  candidate.file.free?.(bytes);
}

function noteMissing(table: GroupTable, candidates: readonly Candidate[], i: number): void {
  const candidate = candidates[i]!;
  const previous = candidates[i - 1];
  if (previous === undefined || previous.segment + 1 === candidate.segment) return;
  table.hole(`the log's segments between ${previous.name} and ${candidate.name} are missing`);
}

/**
 * Replays the last segment, or deletes it if it was never used. An unused first segment is left to be overwritten,
 * because an empty directory would look like a wiped disk.
 */
function replayLast(files: LogFiles, replay: Replay, candidates: Candidate[]): void {
  const last = candidates.at(-1);
  if (last === undefined) return;
  const bytes = last.file.read(0, last.file.sizeBytes());
  const mayBeUnused = last.segment === FIRST_SEGMENT || candidates.at(-2)?.segment === last.segment - 1;
  const proven = mayBeUnused ? provenPreamble(replay.table, last.segment, bytes.length) : 'preamble';
  const synced = replay.mark?.segment === last.segment ? replay.mark.offset : proven;
  const scan = scanSegment(bytes, last.segment, replay.salt, synced, last.name);
  if (scan.synced === 0 && mayBeUnused) {
    candidates.pop();
    last.file.close();
    if (candidates.length === 0 && last.segment === FIRST_SEGMENT) return;
    files.remove(last.name);
    files.syncDirectory();
    const before = candidates.at(-1);
    if (before !== undefined) truncateTail(before, before.file.read(0, before.file.sizeBytes()));
    return;
  }
  if (scan.items.every((item) => item.kind === 'hole') && (!mayBeUnused || candidates.length === 1)) {
    throw new LogCorruptError(`${files.directory}: ${last.name} is unreadable and no earlier segment precedes it`);
  }
  noteMissing(replay.table, candidates, candidates.length - 1);
  applyScan(replay, last, bytes, scan);
  replay.lastHasHole = scan.items.some((item) => item.kind === 'hole');
  truncateTail(last, bytes);
  rewriteUnsynced(last, bytes, scan.synced);
  last.file.free?.(bytes);
}

/**
 * A segment grows beyond its preamble only after the preamble is synced. Returns the preamble's size if the file is
 * long enough to prove that, otherwise 0.
 */
function provenPreamble(table: GroupTable, segment: number, fileBytes: number): number {
  const header = { segment, salt: Buffer.alloc(8), previousSegment: 0, previousLength: 0 };
  const preamble = encodePreamble(table, header).length;
  return fileBytes > 2 * preamble + PREAMBLE_SLACK_BYTES ? preamble : 0;
}

function openCandidates(files: LogFiles, candidates: Candidate[]): void {
  const segments = files
    .list()
    .map(segmentOfName)
    .filter((segment) => segment !== null)
    .sort((a, b) => a - b);
  for (const segment of segments) {
    const name = segmentName(segment);
    const file = files.open(name);
    const candidate: Candidate = { segment, name, file, header: null, lengthBytes: file.sizeBytes() };
    candidates.push(candidate);
    const header = decodeSegmentHeader(file.read(0, SEGMENT_HEADER_BYTES), name);
    if (header !== null && header.segment !== segment) {
      throw new LogCorruptError(`${files.directory}: ${name} holds segment ${header.segment}`);
    }
    candidates[candidates.length - 1] = { ...candidate, header };
  }
}

/**
 * Returns how much of a sealed segment was synced. The next segment's header records that, so a shortened file is
 * noticed. If that header is unreadable, the file's size has to do.
 */
function sealedLength(candidate: Candidate, next: Candidate, fileBytes: number): number {
  const header = next.header;
  return header !== null && header.previousSegment === candidate.segment ? header.previousLength : fileBytes;
}

function applyScan(replay: Replay, candidate: Candidate, bytes: Buffer, scan: SegmentScan): void {
  const { table } = replay;
  candidate.lengthBytes = scan.tail;
  for (const item of scan.items) {
    if (item.kind === 'hole') {
      table.hole(`bytes ${item.from} to ${item.to} of ${candidate.name} are corrupt`);
      continue;
    }
    const offset = item.header.offset;
    const batch = bytes.subarray(offset, item.end);
    const place = { segment: candidate.segment, offset, keepBodies: true };
    for (const record of recordsOf(batch)) table.apply(record, place);
    replay.last = item;
  }
  table.endSegment();
}

/**
 * Truncates unacknowledged bytes, so that a later recovery cannot mistake them for valid batches. A file that was cut
 * short is extended instead, because the next batch will state that everything before it is synced.
 */
function truncateTail(candidate: Candidate, bytes: Buffer): void {
  if (bytes.length >= candidate.lengthBytes && isZero(bytes, candidate.lengthBytes)) return;
  candidate.file.truncate(candidate.lengthBytes);
  candidate.file.sync();
}

/**
 * Rewrites the bytes not proven to be synced; the caller syncs them next. After a failed fsync the kernel marks pages
 * clean, so they may exist only in the page cache.
 */
function rewriteUnsynced(candidate: Candidate, bytes: Buffer, synced: number): void {
  const tail = bytes.subarray(Math.min(synced, candidate.lengthBytes), candidate.lengthBytes);
  if (tail.length > 0) candidate.file.write([tail], candidate.lengthBytes - tail.length);
}

function isZero(bytes: Buffer, from: number): boolean {
  for (let at = from; at < bytes.length; at++) if (bytes[at] !== 0) return false;
  return true;
}

/**
 * Compares the table with the last batch's group digest. One missing group is added as corrupt. One extra group lost
 * its Removed record and is already suspect. Any other difference throws.
 */
function findLostGroups(files: LogFiles, table: GroupTable, last: ScannedBatch | null): void {
  if (last === null) return;
  const { digest } = last.header;
  if (sameDigest(digest, table.digest) || missingGroup(table.digest, digest) !== null) return;
  const group = missingGroup(digest, table.digest);
  if (group === null) {
    throw new LogCorruptError(
      `${files.directory}: found ${table.groups.size} of ${digest.count} groups and cannot identify the lost ones`,
    );
  }
  table.createLost(group, `all records of group ${group} are lost`);
}

/** Returns true if the log ends before its mark. Any group may then have lost records, or all of them. */
function noteLostEnd({ table, mark, last }: Replay): boolean {
  if (mark === null) return false;
  const segment = last?.header.segment ?? FIRST_SEGMENT;
  const end = last?.end ?? SEGMENT_HEADER_BYTES;
  if (segment > mark.segment || (segment === mark.segment && end >= mark.offset)) return false;
  const reason =
    `the log was synced up to byte ${mark.offset} of ${segmentName(mark.segment)}, ` +
    `but is truncated or corrupt after byte ${end} of ${segmentName(segment)}`;
  table.hole(reason);
  for (const group of mark.groups) if (!table.groups.has(group)) table.createLost(group, reason);
  return true;
}

function corruptCount(table: GroupTable): number {
  let count = 0;
  for (const state of table.groups.values()) if (state.corruption !== null) count++;
  return count;
}
