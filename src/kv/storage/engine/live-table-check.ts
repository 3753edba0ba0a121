/**
 * Verifies the checksums of an open database's tables in small steps. Reading all rows would not do that: it skips
 * filter blocks, and takes index blocks and recently used data blocks from LevelDB's caches.
 */
import { open } from 'node:fs/promises';
import { basename } from 'node:path';
import type { Work } from '../../../raft/index.js';
import type { TableFile } from './compression-ratio.js';
import { EngineCorruptError } from './errors.js';
import { checkBlock, FOOTER_BYTES, type Handle, handlesIn, readFooter } from './recovery/table-format.js';

const READ_BYTES = 256 * 1024;

/** Implements `StateEngine.checkFiles`. `tables` lists the tables that the engine uses at the time of the call. */
export async function checkLiveTables(
  engine: string,
  tables: () => readonly TableFile[],
  afterRead: (work: Work) => Promise<boolean>,
): Promise<void> {
  for (const table of tables()) {
    try {
      for await (const bytes of checkBlocks(table)) if (!(await afterRead({ rows: 0, bytes }))) return;
    } catch (error) {
      const isMissing = (error as NodeJS.ErrnoException).code === 'ENOENT';
      // A compaction may have replaced the table since the check began.
      if (isMissing && !tables().some(({ path }) => path === table.path)) continue;
      if (!isMissing && !(error instanceof RangeError)) throw error;
      const reason = isMissing ? 'it is missing' : (error as Error).message;
      throw new EngineCorruptError(engine, `${basename(table.path)}: ${reason}`, { cause: error });
    }
  }
}

/** Yields the size of each read. Throws `RangeError` if the table is corrupt. */
async function* checkBlocks({ path, sizeBytes }: TableFile): AsyncGenerator<number> {
  const file = await open(path);
  const read = async ({ offset, end }: Handle): Promise<Buffer> => {
    const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(end - offset), 0, end - offset, offset);
    if (bytesRead < buffer.length) throw new RangeError('it is too short');
    return buffer;
  };
  try {
    const footer = await read({ offset: sizeBytes - FOOTER_BYTES, end: sizeBytes });
    for (const index of Object.values(readFooter(footer, sizeBytes))) {
      // An index lists its blocks in the order of the file, so one read covers many of them.
      let start = 0;
      let bytes: Buffer = Buffer.alloc(0);
      for (const block of handlesIn(await read(index), index, sizeBytes)) {
        if (block.end > start + bytes.length) {
          start = block.offset;
          bytes = await read({ offset: start, end: Math.max(block.end, Math.min(start + READ_BYTES, sizeBytes)) });
          yield bytes.length;
        }
        checkBlock(bytes.subarray(block.offset - start, block.end - start), block);
      }
    }
  } finally {
    await file.close();
  }
}
