/**
 * Holds disk space and inodes in `reserve/`, and gives them up when the disk is full. The free space that a node leaves
 * by rejecting writes can be taken by any other program, and freeing the space of deleted data first needs some.
 */
import { randomBytes } from 'node:crypto';
import { readdirSync, rmSync } from 'node:fs';
import { mkdir, open, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { type DiskSpace, isDiskFull, spareBytes } from '../../raft/index.ts';

const MIB = 1024 * 1024;
const MIN_BYTES = 4 * MIB;
/** Enough to flush the largest memtable and compact a few tables. */
const MAX_BYTES = 128 * MIB;
const INODES = 24;
const SPACE_FILE = 'space';
const OWN_FILE = /^(space|inode-\d+)$/;
/** A program that is still filling the disk would take the reserve too, so a low reading must last this long. */
const LOW_FOR_MS = 1_500;
const RETRY_MS = 1_000;

/** A quarter of the data, in powers of two so that it rarely changes. */
function wantedBytes(dataBytes: number, diskBytes: number, workers: number): number {
  const bytes = Math.max(MIN_BYTES, 2 ** Math.floor(Math.log2(dataBytes / 4)));
  return Math.floor(Math.min(bytes, MAX_BYTES / workers, diskBytes / 16 / workers));
}

export class DiskReserve {
  /** True from a release until the reserve is restored. Only this reveals a quota, which the free space does not show. */
  isSpent = false;
  readonly #directory: string;
  readonly #workers: number;
  /** Null until the file has been examined. */
  #heldBytes: number | null = null;
  #releases = 0;
  #lowSinceMs = Number.POSITIVE_INFINITY;
  #retryAtMs = 0;

  /** @param workers how many workers share the disk. Together they reserve no more than one would. */
  constructor(dataDir: string, workers = 1) {
    this.#workers = workers;
    this.#directory = join(dataDir, 'reserve');
  }

  /** Never throws. */
  release(): void {
    this.isSpent = true;
    this.#retryAtMs = performance.now() + RETRY_MS;
    this.#releases++;
    if (this.#heldBytes === 0) return;
    this.#heldBytes = 0;
    try {
      for (const name of readdirSync(this.#directory))
        if (OWN_FILE.test(name)) rmSync(join(this.#directory, name), { force: true });
    } catch {
      // There is no reserve yet, or the disk has failed, which its other users report.
    }
  }

  /** Runs a small write. If the disk is full, releases the reserve and runs it once more. */
  retrying(write: () => void): void {
    try {
      write();
    } catch (error) {
      if (!isDiskFull(error)) throw error;
      this.release();
      write();
    }
  }

  /**
   * Releases, restores or resizes the reserve. Call it periodically, one call at a time. Never rejects.
   * @param isNeeded whether the log or an engine is out of space
   */
  async update(space: DiskSpace, dataBytes: number, isNeeded: boolean): Promise<void> {
    const foundBytes = this.#heldBytes ?? (await this.#allocatedBytes());
    this.#heldBytes ??= foundBytes;
    const [heldBytes, nowMs] = [this.#heldBytes, performance.now()];
    this.#lowSinceMs = space.freeBytes < heldBytes ? Math.min(this.#lowSinceMs, nowMs) : Number.POSITIVE_INFINITY;
    if (isNeeded || nowMs - this.#lowSinceMs >= LOW_FOR_MS) return this.release();
    const bytes = wantedBytes(dataBytes, space.totalBytes, this.#workers);
    // The reserve grows with the data, as after a rebuild. That must not take the last space below the write limit.
    const neededBytes = (heldBytes === 0 ? 1 : 4) * (bytes - heldBytes);
    const isDue = bytes > heldBytes ? spareBytes(space) >= neededBytes : bytes < heldBytes / 2 || bytes <= MIN_BYTES;
    if (!isDue || bytes === heldBytes || nowMs < this.#retryAtMs) return;
    try {
      await this.#resize(heldBytes, bytes);
    } catch (error) {
      this.#heldBytes = null;
      this.release();
      // Any other error says nothing about the space, and must not keep the node from accepting writes.
      this.isSpent = isDiskFull(error);
    }
  }

  /** A copy of the directory may have made the file sparse. */
  async #allocatedBytes(): Promise<number> {
    const file = await stat(join(this.#directory, SPACE_FILE)).catch(() => null);
    return file !== null && file.blocks * 512 >= file.size ? file.size : 0;
  }

  async #resize(fromBytes: number, bytes: number): Promise<void> {
    const releases = this.#releases;
    this.#heldBytes = bytes;
    await mkdir(this.#directory).catch(
      (error: NodeJS.ErrnoException) => error.code === 'EEXIST' || Promise.reject(error),
    );
    const file = await open(join(this.#directory, SPACE_FILE), fromBytes === 0 ? 'w' : 'r+');
    try {
      // After a release there must be room for more than the reserve, or it would be needed again at once. The bytes
      // are random because a file system may compress zeros.
      const end = this.isSpent ? bytes + MIN_BYTES : bytes;
      for (let at = fromBytes; at < end && releases === this.#releases;) {
        const chunk = await promisify(randomBytes)(Math.min(MIB, end - at));
        at += (await file.write(chunk, 0, chunk.length, at)).bytesWritten;
      }
      await file.truncate(bytes);
    } finally {
      await file.close();
    }
    for (let i = 0; i < INODES && fromBytes === 0; i++) await writeFile(join(this.#directory, `inode-${i}`), '');
    if (releases === this.#releases) this.isSpent = false;
    else {
      this.#heldBytes = null;
      this.release();
    }
  }
}
