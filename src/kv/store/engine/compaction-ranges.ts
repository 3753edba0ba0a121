/**
 * Where to cut a database into pieces of some tables each. LevelDB merges a range in one go, however large: deletions are small, and it
 * counts only them. What it replaces goes when all is done, so that the whole state would be on the disk twice.
 */
import { readdir } from 'node:fs/promises';
import { readManifest } from './recovery/manifest.js';

const RANGE_BYTES = 16 * 1024 * 1024;

/** In order; none where there is little, or where the MANIFEST, which is in use, cannot be read. */
export async function compactionBoundaries(directory: string): Promise<Buffer[]> {
  const manifest = await readManifest(directory, await readdir(directory)).catch(() => null);
  const tables = [...(manifest?.tables.values() ?? [])].sort((a, b) => Buffer.compare(a.lastKey, b.lastKey));
  const boundaries: Buffer[] = [];
  let bytes = 0;
  for (const { sizeBytes, lastKey } of tables) {
    bytes += sizeBytes;
    if (bytes < RANGE_BYTES) continue;
    boundaries.push(lastKey);
    bytes = 0;
  }
  return boundaries;
}
