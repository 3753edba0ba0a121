/**
 * Splits a manual compaction into ranges of a few tables. LevelDB bounds a compaction only by its upper-level input,
 * which for deletions is tiny, and frees old tables only at the end. One large range would double the disk usage.
 */
import { readdir } from 'node:fs/promises';
import { readManifest } from './recovery/manifest.js';

const RANGE_BYTES = 16 * 1024 * 1024;

/** Returns split keys in ascending order. Empty if the database is small or the live MANIFEST cannot be read. */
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
