/**
 * Records, in a file of its own, how far the log has been synced.
 *
 * A segment cannot prove its own length: one that was cut short, zeroed or deleted looks as if the last writes had
 * never happened, and its replicas would vote without entries that they have acknowledged. The mark is written after
 * each sync and before the acknowledgement, but is not synced itself. It is therefore exact after a process crash. A
 * power cut can leave an older or unreadable mark, but never one that is ahead of the log.
 *
 *     mark := crc:u32 groupCount:u32 salt:u64 segment:u32 offset:u32 group:u32{groupCount}
 *             crc: covers the rest; bytes after the last group are left from a longer mark
 */
import { crc32c } from 'node:zlib';
import type { LogFile } from './log-files.ts';

const HEADER_BYTES = 24;

export interface EndMark {
  readonly salt: Buffer;
  readonly segment: number;
  /** Everything before this offset in the segment was durable. */
  readonly offset: number;
  /** The groups in the log at that point, which identifies those whose records are all lost. */
  readonly groups: readonly number[];
}

export function encodeEndMark({ salt, segment, offset, groups }: EndMark): Buffer {
  const bytes = Buffer.allocUnsafe(HEADER_BYTES + 4 * groups.length);
  bytes.writeUInt32LE(groups.length, 4);
  salt.copy(bytes, 8, 0, 8);
  bytes.writeUInt32LE(segment, 16);
  bytes.writeUInt32LE(offset, 20);
  for (let i = 0; i < groups.length; i++) bytes.writeUInt32LE(groups[i]!, HEADER_BYTES + 4 * i);
  bytes.writeUInt32LE(crc32c(bytes.subarray(4)), 0);
  return bytes;
}

/** Returns null if the file is empty or torn. */
export function readEndMark(file: LogFile): EndMark | null {
  const bytes = file.read(0, file.sizeBytes());
  if (bytes.length < HEADER_BYTES) return null;
  const length = bytes.readUInt32LE(4);
  const end = HEADER_BYTES + 4 * length;
  if (end > bytes.length || bytes.readUInt32LE(0) !== crc32c(bytes.subarray(4, end))) return null;
  return {
    salt: bytes.subarray(8, 16),
    segment: bytes.readUInt32LE(16),
    offset: bytes.readUInt32LE(20),
    groups: Array.from({ length }, (_, i) => bytes.readUInt32LE(HEADER_BYTES + 4 * i)),
  };
}
