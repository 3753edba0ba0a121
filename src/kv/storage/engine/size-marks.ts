/**
 * Finds where the data of a key range lies, from the indexes of LevelDB's tables. A block ends with the row that brings
 * it to 4 KiB before compression, so blocks measure data however well it compresses. Only a block with a large value
 * is larger, and its header tells by how much.
 */

import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { ByteReader } from '../../../raft/byte-reader.ts';
import type { EngineRange, SizeMark } from '../../../raft/index.ts';
import { countWhile } from '../../../raft/sorted-rows.ts';
import type { LiveTable } from './level-binding.ts';
import { readAt } from './recovery/manifest.ts';
import {
  contentBytesOf,
  entriesIn,
  FOOTER_BYTES,
  type Handle,
  KEY_TRAILER_BYTES,
  keyAt,
  readFooter,
  readHandle,
} from './recovery/table-format.ts';

const BLOCK_BYTES = 4_096;
/** Most of a block of this size is the value of its last row. */
const LARGE_BLOCK_BYTES = 4 * BLOCK_BYTES;
/** Beyond this size of all tables, blocks are not read, and count as their compressed size or `BLOCK_BYTES`. */
const MAX_READ_BYTES = 256 * 1024 * 1024;
/** Beyond this number of tables, their indexes are not read either, and each table is one mark. */
const MAX_INDEXED_TABLES = 512;
/** Adjacent blocks share a mark if there would be more than about this many. */
const MAX_MARKS = 16_384;

type Range = Pick<EngineRange, 'gte' | 'lt'>;

interface Detail {
  readonly readsBlocks: boolean;
  readonly markBytes: number;
}

/** An index stores whole keys. */
const keyOf = ({ keyRest }: { readonly keyRest: Buffer }): Buffer => keyRest.subarray(0, -KEY_TRAILER_BYTES);

async function marksOfTable(path: string, sizeBytes: number, { gte, lt }: Range, detail: Detail): Promise<SizeMark[]> {
  await using file = await open(path);
  const read = ({ offset, end }: Handle): Promise<Buffer> => readAt(file, offset, end - offset);
  const { index } = readFooter(await readAt(file, sizeBytes - FOOTER_BYTES, FOOTER_BYTES), sizeBytes);
  const all = entriesIn(await read(index), index);
  const countBelow = (bound: Uint8Array): number => countWhile(all, (entry) => keyOf(entry).compare(bound) < 0);
  const entries = all.slice(countBelow(gte), countBelow(lt) + 1);
  if (entries.length === 0) return [];
  const handles = entries.map(({ value }) => readHandle(new ByteReader(value), sizeBytes));
  const span = { offset: handles[0]!.offset, end: handles.at(-1)!.end };
  const data = detail.readsBlocks ? await read(span) : null;
  const marks: SizeMark[] = [];
  let bytes = 0;
  for (const [i, { offset, end }] of handles.entries()) {
    const block = data?.subarray(offset - span.offset, end - span.offset);
    const blockBytes = block ? contentBytesOf(block) : Math.max(BLOCK_BYTES, end - offset);
    bytes += blockBytes;
    if (bytes < detail.markBytes && i + 1 < entries.length) continue;
    // The key in the index lies somewhere between two blocks, which can be far from a large value.
    const isLarge = block !== undefined && blockBytes >= LARGE_BLOCK_BYTES;
    const key = isLarge ? keyAt(block, LARGE_BLOCK_BYTES / 2) : keyOf(entries[i]!);
    if (key.compare(lt) >= 0) break;
    if (key.compare(gte) >= 0) marks.push({ key, bytes, isLargeRow: isLarge && 2 * blockBytes > bytes });
    bytes = 0;
  }
  return marks;
}

/** Implements `StateEngine.sizeMarks`. Skips a table that is gone or corrupt, which a read of its rows will report. */
export async function sizeMarks(directory: string, all: readonly LiveTable[], range: Range): Promise<SizeMark[]> {
  const tables = all.filter(
    ({ firstKey, lastKey }) => lastKey.compare(range.gte) >= 0 && firstKey.compare(range.lt) < 0,
  );
  if (tables.length > MAX_INDEXED_TABLES)
    return tables.flatMap(({ lastKey: key, sizeBytes: bytes }) => (key.compare(range.lt) < 0 ? { key, bytes } : []));
  const totalBytes = tables.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  const detail = { readsBlocks: totalBytes <= MAX_READ_BYTES, markBytes: totalBytes / MAX_MARKS };
  const marks: SizeMark[][] = [];
  for (const { name, sizeBytes } of tables) {
    try {
      marks.push(await marksOfTable(join(directory, name), sizeBytes, range, detail));
    } catch (error) {
      if (!(error instanceof RangeError) && (error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  }
  return marks.flat();
}
