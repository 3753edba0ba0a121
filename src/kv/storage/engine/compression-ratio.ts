/** Estimates how well LevelDB compresses, from rows sampled evenly across the bytes of a set of tables. */
import { sampleTable } from './reclaim/table-sample.ts';
import { KEY_TRAILER_BYTES } from './recovery/table-format.ts';

const TABLES = 8;
const ROWS_PER_TABLE = 8;

export interface TableFile {
  readonly path: string;
  readonly sizeBytes: number;
}

/** Returns the size of the rows divided by the space they take, or 1 if there are none. */
export async function compressionRatio(tables: readonly TableFile[]): Promise<number> {
  const stride = tables.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0) / TABLES;
  let offset = 0;
  let rawBytes = 0;
  let storedBytes = 0;
  for (const { path, sizeBytes } of tables) {
    const picks = Math.round((offset + sizeBytes) / stride) - Math.round(offset / stride);
    offset += sizeBytes;
    if (picks === 0) continue;
    const weight = picks / sizeBytes;
    // A compaction may remove a table at any moment.
    for (const { key, value, rows, bytes } of await sampleTable(path, sizeBytes, ROWS_PER_TABLE).catch(() => [])) {
      rawBytes += weight * rows * (key.length + KEY_TRAILER_BYTES + (value?.length ?? 0));
      storedBytes += weight * bytes;
    }
  }
  return storedBytes === 0 ? 1 : rawBytes / storedBytes;
}
