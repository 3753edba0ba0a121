/**
 * Verifies the block checksums of LevelDB's tables, which the Node binding never checks. A flipped bit would otherwise
 * return wrong data or, in a filter block, hide a row.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { freeBuffer } from '../../../../raft/index.js';
import { LevelFileError } from '../errors.js';
import type { LevelManifest } from './manifest.js';
import { checkBlock, FOOTER_BYTES, type Handle, handlesIn, readFooter, tableNames } from './table-format.js';

/** Concurrent reads. Leaves one of libuv's four threads free. */
const READERS = 3;

/** Throws `RangeError` if any block is corrupt. */
export function checkTable(table: Buffer): void {
  const blockAt = ({ offset, end }: Handle): Buffer => table.subarray(offset, end);
  for (const index of Object.values(readFooter(table.subarray(-FOOTER_BYTES), table.length))) {
    for (const handle of handlesIn(blockAt(index), index, table.length)) checkBlock(blockAt(handle), handle);
  }
}

async function checkTableFile(
  directory: string,
  present: ReadonlySet<string>,
  number: number,
  sizeBytes: number,
): Promise<void> {
  const name = tableNames(number).find((candidate) => present.has(candidate));
  if (name === undefined) throw new LevelFileError(`table ${number}`, 'it is missing');
  const table = await readFile(join(directory, name));
  if (table.length !== sizeBytes) {
    throw new LevelFileError(name, `it has ${table.length} bytes, the MANIFEST says ${sizeBytes}`);
  }
  try {
    checkTable(table);
    freeBuffer(table);
  } catch (error) {
    if (error instanceof RangeError) throw new LevelFileError(name, error.message, { cause: error });
    throw error;
  }
}

/** Rejects with `LevelFileError` if a live table is missing, has the wrong size or fails a checksum. */
export async function checkTables(directory: string, names: readonly string[], manifest: LevelManifest): Promise<void> {
  const present = new Set(names);
  const tables = manifest.tables.entries();
  // The readers share one iterator as their work queue.
  const reader = async (): Promise<void> => {
    for (const [number, { sizeBytes }] of tables) await checkTableFile(directory, present, number, sizeBytes);
  };
  await Promise.all(Array.from({ length: READERS }, reader));
}
