/**
 * Verifies LevelDB's table files in small steps. Reading all rows through LevelDB would not do that: it skips filter
 * blocks, takes other blocks from its caches, and in the published build verifies no checksum.
 */
import { writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { basename, join } from 'node:path';
import type { TableFile } from '../compression-ratio.ts';
import { isFileFault, LevelFileError } from '../errors.ts';
import type { LevelManifest } from './manifest.ts';
import {
  checkBlock,
  checkRows,
  FOOTER_BYTES,
  type Handle,
  handlesIn,
  type RowCheck,
  readFooter,
  tableName,
} from './table-format.ts';

const READ_BYTES = 256 * 1024;
/** Leaves one of libuv's default four threads to an application that embeds the node. */
const CONCURRENT_TABLES = 3;
/** An empty file in the database's directory, which LevelDB ignores. */
export const SUSPECT = 'SUSPECT';

/**
 * Makes the next open verify all tables. A read error stops the node, which would otherwise restart, meet the same
 * table and stop again. Synchronous, because the process may be about to exit.
 */
export function markSuspect(directory: string): void {
  try {
    writeFileSync(join(directory, SUSPECT), '');
  } catch {
    // The caller is already reporting a failure of this disk.
  }
}

interface TableCheck {
  /** Checks only that the file can be opened and has its size. */
  readonly sizeOnly?: boolean;
  /** Called for every stored version of every row, except deletions. */
  readonly checkRow?: RowCheck;
  /** Awaited with the size of each read. False ends the check. */
  readonly afterRead?: (bytes: number) => Promise<boolean>;
}

/**
 * Verifies the size and the checksums of a table. Resolves to false if `afterRead` has ended the check.
 * @throws LevelFileError if the table is missing, corrupt or unreadable
 */
export async function checkTable(table: TableFile, check: TableCheck = {}): Promise<boolean> {
  try {
    for await (const bytes of checkBlocks(table, check)) if ((await check.afterRead?.(bytes)) === false) return false;
    return true;
  } catch (error) {
    if (!(error instanceof RangeError) && !isFileFault(error)) throw error;
    const { code, message } = error as NodeJS.ErrnoException;
    throw new LevelFileError(basename(table.path), code === 'ENOENT' ? LevelFileError.MISSING : message, {
      cause: error,
    });
  }
}

/** Yields the size of each read. Throws `RangeError` if the table is corrupt. */
async function* checkBlocks({ path, sizeBytes }: TableFile, check: TableCheck): AsyncGenerator<number> {
  await using file = await open(path);
  // Each read overwrites the previous one. New buffers would pile up, because a check creates little other garbage.
  let buffer = Buffer.alloc(0);
  const read = async ({ offset, end }: Handle): Promise<Buffer> => {
    if (buffer.length < end - offset) buffer = Buffer.allocUnsafe(end - offset);
    const { bytesRead } = await file.read(buffer, 0, end - offset, offset);
    if (bytesRead < end - offset) throw new RangeError('it is too short');
    return buffer.subarray(0, bytesRead);
  };
  const { size } = await file.stat();
  if (size !== sizeBytes) throw new RangeError(`it has ${size} bytes, the MANIFEST says ${sizeBytes}`);
  if (check.sizeOnly) return;
  const footer = readFooter(await read({ offset: Math.max(0, size - FOOTER_BYTES), end: size }), size);
  for (const index of [footer.metaIndex, footer.index]) {
    // An index lists its blocks in the order of the file, so one read covers many of them.
    let start = 0;
    let bytes: Buffer = Buffer.alloc(0);
    for (const handle of handlesIn(await read(index), index, size)) {
      if (handle.end > start + bytes.length) {
        start = handle.offset;
        bytes = await read({ offset: start, end: Math.max(handle.end, Math.min(start + READ_BYTES, size)) });
        yield bytes.length;
      }
      const block = bytes.subarray(handle.offset - start, handle.end - start);
      if (check.checkRow && index === footer.index) checkRows(block, handle, check.checkRow);
      else checkBlock(block, handle);
    }
  }
}

/** Runs `checkTable` on the live tables of a closed database. */
export async function checkTables(directory: string, manifest: LevelManifest, check: TableCheck): Promise<void> {
  const tables = [...manifest.tables];
  const queue = tables.values();
  // The readers share one iterator as their work queue.
  const reader = async (): Promise<void> => {
    for (const [number, { sizeBytes }] of queue)
      await checkTable({ path: join(directory, tableName(number)), sizeBytes }, check);
  };
  const readers = Array.from({ length: CONCURRENT_TABLES }, reader);
  await Promise.all(readers).finally(() => {
    // After a failure the directory is removed, which Windows rejects while another reader has a table open.
    tables.length = 0;
    return Promise.allSettled(readers);
  });
}
