/** Implements `LogFiles` with node:fs. */

import {
  closeSync,
  constants,
  fdatasyncSync,
  fstatSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  readdirSync,
  readSync,
  unlinkSync,
  writeSync,
  writevSync,
} from 'node:fs';
import { join } from 'node:path';
import { statVolumeBlocking, syncDirectoryBlocking, type VolumeStats } from '../../file-system.ts';
import { DurationHistogram } from '../duration-histogram.ts';
import { LogCorruptError } from './segments/log-error.ts';
import { isDiskFull, type LogFile, type LogFiles } from './segments/log-files.ts';

const MIB = 1024 * 1024;
/** With fewer inodes left, no database can be opened. */
const MIN_FREE_INODES = 8;

/** Calls `overwrite` until it returns true, or throws. */
type Retry = (overwrite: () => boolean) => void;

/** Disk space left to the state engines: 5% of the disk, but enough for a compaction unless the disk is tiny. */
const reservedBytes = (diskBytes: number): number =>
  Math.min(Math.max(diskBytes / 20, 32 * MIB), 256 * MIB, diskBytes / 8);

export interface DiskSpace {
  readonly totalBytes: number;
  readonly freeBytes: number;
}

/** A file system without free inodes has no usable space. */
export function spaceOf({ totalBytes, freeBytes, freeInodes }: VolumeStats): DiskSpace {
  return { totalBytes, freeBytes: freeInodes < MIN_FREE_INODES ? 0 : freeBytes };
}

/** Returns the size and the available space of the file system that holds `directory`. Blocks on the disk. */
export const diskSpace = (directory: string): DiskSpace => spaceOf(statVolumeBlocking(directory));

/** Free space as a multiple of the reserved space. Log writes block below 1. */
const freeSpaceRatio = ({ totalBytes, freeBytes }: DiskSpace): number => freeBytes / reservedBytes(totalBytes);

/** How much can be written before the disk is nearly full. Negative if it is. */
export const spareBytes = ({ totalBytes, freeBytes }: DiskSpace): number => freeBytes - 2 * reservedBytes(totalBytes);

/** True if client writes should be rejected, leaving the remaining log space for elections and deletions. */
export const isNearlyFull = (space: DiskSpace): boolean => spareBytes(space) < 0;

/** True if space should be reclaimed urgently, so that the disk does not become nearly full. */
export const isShortOfSpace = (space: DiskSpace): boolean => freeSpaceRatio(space) < 4;

class NodeLogFile implements LogFile {
  readonly #fd: number;
  readonly #syncDurations: DurationHistogram;

  constructor(fd: number, syncDurations: DurationHistogram) {
    this.#fd = fd;
    this.#syncDurations = syncDurations;
  }

  sizeBytes(): number {
    return fstatSync(this.#fd).size;
  }

  read(offset: number, length: number): Buffer {
    const bytes = Buffer.allocUnsafeSlow(length);
    let have = 0;
    while (have < length) {
      const got = readSync(this.#fd, bytes, have, length - have, offset + have);
      if (got === 0) break;
      have += got;
    }
    return have === length ? bytes : bytes.subarray(0, have);
  }

  free(bytes: Buffer): void {
    // A quiet thread may never collect garbage. `read` allocates a buffer of its own for each result.
    (bytes.buffer as ArrayBuffer).transfer(0);
  }

  write(buffers: readonly Uint8Array[], offset: number): void {
    if (buffers.length === 1) {
      this.#writeOne(buffers[0]!, 0, offset);
      return;
    }
    let bytes = 0;
    for (const buffer of buffers) bytes += buffer.length;
    const written = writevSync(this.#fd, [...buffers], offset);
    if (written < bytes) this.#finish(buffers, written, offset);
  }

  /** Completes a short write. Any error surfaces only when the remainder is written. */
  #finish(buffers: readonly Uint8Array[], written: number, offset: number): void {
    let start = 0;
    for (const buffer of buffers) {
      const skip = Math.min(buffer.length, Math.max(0, written - start));
      this.#writeOne(buffer, skip, offset + start + skip);
      start += buffer.length;
    }
  }

  #writeOne(buffer: Uint8Array, from: number, offset: number): void {
    for (let at = from; at < buffer.length;) {
      at += writeSync(this.#fd, buffer, at, buffer.length - at, offset + at - from);
    }
  }

  truncate(length: number): void {
    ftruncateSync(this.#fd, length);
  }

  sync(): void {
    const startMs = performance.now();
    fdatasyncSync(this.#fd);
    this.#syncDurations.record(performance.now() - startMs);
  }

  close(): void {
    closeSync(this.#fd);
  }
}

/**
 * Writes to a file that was deleted or shortened still succeed. A segment therefore checks for that in each sync, so
 * that the node does not go on acknowledging entries that its next start would not find.
 */
class SegmentFile extends NodeLogFile {
  readonly #fd: number;
  readonly #path: string;
  readonly #open: Set<SegmentFile>;
  readonly #retry: () => Retry | null;
  #leastBytes: number;

  /** The file is a member of `open` until it is closed. */
  constructor(
    fd: number,
    syncDurations: DurationHistogram,
    path: string,
    open: Set<SegmentFile>,
    retry: () => Retry | null,
  ) {
    super(fd, syncDurations);
    this.#retry = retry;
    this.#fd = fd;
    this.#path = path;
    this.#leastBytes = this.sizeBytes();
    this.#open = open.add(this);
  }

  override write(buffers: readonly Uint8Array[], offset: number): void {
    // Extending the file would hide that it was shortened.
    const end = buffers.reduce((sum, buffer) => sum + buffer.length, offset);
    if (end <= this.#leastBytes) return this.#inPlace(() => super.write(buffers, offset));
    this.check();
    super.write(buffers, offset);
    this.#leastBytes = end;
  }

  /** On a copy-on-write file system, even a change that does not extend the file needs space. The log cannot undo it. */
  #inPlace(change: () => void): void {
    const retry = this.#retry();
    const attempt = (): boolean => {
      try {
        change();
        return true;
      } catch (error) {
        if (retry === null || !isDiskFull(error)) throw error;
        return false;
      }
    };
    if (!attempt()) retry!(attempt);
  }

  override truncate(length: number): void {
    this.check();
    this.#inPlace(() => super.truncate(length));
    this.#leastBytes = length;
  }

  override sync(): void {
    super.sync();
    this.check();
  }

  check(): void {
    const { nlink, size } = fstatSync(this.#fd);
    if (nlink === 0) throw new LogCorruptError(`${this.#path} was deleted or replaced while in use`);
    if (size < this.#leastBytes)
      throw new LogCorruptError(`${this.#path} was truncated from ${this.#leastBytes} to ${size} bytes while in use`);
  }

  override close(): void {
    this.#open.delete(this);
    super.close();
  }
}

export class NodeLogFiles implements LogFiles {
  readonly directory: string;
  readonly #endMarkFile: string;
  readonly #segments = new Set<SegmentFile>();
  #retry: Retry | null = null;
  readonly #syncDurations: DurationHistogram;

  /** Creates the directory if it does not exist. */
  constructor(directory: string, syncDurations = new DurationHistogram(), endMarkFile = join(directory, 'END')) {
    this.directory = directory;
    this.#endMarkFile = endMarkFile;
    this.#syncDurations = syncDurations;
    mkdirSync(directory, { recursive: true });
  }

  list(): string[] {
    return readdirSync(this.directory);
  }

  create(name: string): LogFile {
    return this.#openSegment(name, constants.O_RDWR | constants.O_CREAT | constants.O_EXCL);
  }

  open(name: string): LogFile {
    return this.#openSegment(name, constants.O_RDWR);
  }

  #openSegment(name: string, flags: number): LogFile {
    const path = this.#path(name);
    return new SegmentFile(openSync(path, flags, 0o644), this.#syncDurations, path, this.#segments, () => this.#retry);
  }

  /** From now on, a segment that has no space to be overwritten or truncated calls `retry` instead of throwing. */
  retryOverwrites(retry: Retry): void {
    this.#retry = retry;
  }

  openEndMark(): LogFile {
    const fd = openSync(this.#endMarkFile, constants.O_RDWR | constants.O_CREAT, 0o644);
    return new NodeLogFile(fd, this.#syncDurations);
  }

  /** Throws `LogCorruptError` if another program has deleted or shortened an open segment. */
  checkSegments(): void {
    for (const segment of this.#segments) segment.check();
  }

  remove(name: string): void {
    unlinkSync(this.#path(name));
  }

  syncDirectory(): void {
    syncDirectoryBlocking(this.directory);
  }

  isLowOnSpace(reserveShare: number): boolean {
    return freeSpaceRatio(diskSpace(this.directory)) < reserveShare;
  }

  freeBytes(): number {
    return diskSpace(this.directory).freeBytes;
  }

  #path(name: string): string {
    return join(this.directory, name);
  }
}
