/**
 * Scans a segment for intact batches and distinguishes a torn tail from corruption.
 *
 * Unsynced pages reach the disk in any order, so a valid batch after invalid bytes does not prove corruption. Instead,
 * each batch header records how far the segment had been synced. Invalid bytes below the highest such offset are
 * corruption. Invalid bytes above it are treated as an unacknowledged write and end the log.
 */
import { crc32c } from 'node:zlib';
import {
  alignUp,
  BATCH_HEADER_BYTES,
  findBatchMagic,
  readBatchHeader,
  type ScannedHeader,
  SEGMENT_HEADER_BYTES,
} from './record-codec.ts';

export interface ScannedBatch {
  readonly kind: 'batch';
  readonly header: ScannedHeader;
  readonly end: number;
}

/** The range `[from, to)` was synced but is now corrupt. */
interface ScannedHole {
  readonly kind: 'hole';
  readonly from: number;
  readonly to: number;
}

export interface SegmentScan {
  readonly items: readonly (ScannedBatch | ScannedHole)[];
  /** Offset at which to write the next batch. */
  readonly tail: number;
  /** The highest offset that is proven to have been synced. */
  readonly synced: number;
}

/**
 * Throws `LogFormatError` on an unknown format version.
 *
 * @param salt Null accepts any salt.
 * @param syncedAtLeast An offset known to have been synced, or 'preamble' for the end of the preamble.
 */
export function scanSegment(
  bytes: Buffer,
  segment: number,
  salt: Buffer | null,
  syncedAtLeast: number | 'preamble',
  name: string,
): SegmentScan {
  const found: ScannedBatch[] = [];
  let synced = syncedAtLeast === 'preamble' ? 0 : syncedAtLeast;
  for (let at = SEGMENT_HEADER_BYTES; at >= 0 && at < bytes.length;) {
    const header = readBatchHeader(bytes, at, segment, salt, name);
    if (header === null) {
      at = findBatchMagic(bytes, at + 8);
      continue;
    }
    synced = Math.max(synced, header.synced);
    const end = at + BATCH_HEADER_BYTES + header.payloadLength;
    // The caller knows that the preamble was synced, but not where it ends. Its batches are those written before any
    // sync.
    if (syncedAtLeast === 'preamble' && header.synced === 0) synced = Math.max(synced, end);
    if (payloadIsIntact(bytes, header, end)) {
      found.push({ kind: 'batch', header, end });
      at = end;
    } else {
      at = findBatchMagic(bytes, at + 8);
    }
  }
  return classifyGaps(found, synced);
}

function payloadIsIntact(bytes: Buffer, header: ScannedHeader, end: number): boolean {
  if (end > bytes.length || end !== alignUp(end)) return false;
  return crc32c(bytes.subarray(header.offset + BATCH_HEADER_BYTES, end)) === header.payloadCrc;
}

/** Turns gaps below `synced` into holes, and stops at the first gap above it. */
function classifyGaps(found: readonly ScannedBatch[], synced: number): SegmentScan {
  const items: (ScannedBatch | ScannedHole)[] = [];
  let tail = SEGMENT_HEADER_BYTES;
  for (const batch of found) {
    const start = batch.header.offset;
    if (start > tail && tail < synced) {
      const to = Math.min(start, synced);
      items.push({ kind: 'hole', from: tail, to });
      tail = to;
    }
    if (start > tail) return { items, tail, synced };
    items.push(batch);
    tail = batch.end;
  }
  if (tail < synced) {
    items.push({ kind: 'hole', from: tail, to: synced });
    tail = synced;
  }
  return { items, tail, synced };
}
