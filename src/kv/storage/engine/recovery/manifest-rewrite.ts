/**
 * Replaces a large MANIFEST with an equivalent small one before LevelDB opens it.
 *
 * The MANIFEST grows by up to 0.1% of the bytes written for as long as the database stays open. Replaying it takes
 * LevelDB three times its size in memory, which after months of uptime can exceed what the node has.
 */
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { renamePath, syncDirectory } from '../../../../file-system.ts';
import { COMPARATOR, type LevelManifest } from './manifest.ts';
import { encodeRecord } from './record-format.ts';

/** Enough for 200,000 live tables, or 400 GiB. */
const REWRITE_BYTES = 16 * 1024 * 1024;

function varint(value: number): Buffer {
  const bytes: number[] = [];
  let left = value;
  for (; left >= 128; left = Math.floor(left / 128)) bytes.push((left % 128) + 128);
  return Buffer.from([...bytes, left]);
}

const field = (tag: number, value: number): Buffer => Buffer.concat([varint(tag), varint(value)]);

const nextNumber = ({ nextFile }: LevelManifest): string => String(nextFile).padStart(6, '0');

export const nextManifestName = (manifest: LevelManifest): string => `MANIFEST-${nextNumber(manifest)}`;

/** Encodes the state as a single edit, for the file `nextManifestName`. */
export function encodeManifest({ logNumber, prevLogNumber, nextFile, lastSequence, tables }: LevelManifest): Buffer {
  const edit = [
    field(1, COMPARATOR.length),
    Buffer.from(COMPARATOR),
    field(2, logNumber),
    field(9, prevLogNumber),
    // The new file takes `nextFile`, and LevelDB must not reuse that number for its next MANIFEST.
    field(3, nextFile + 1),
    field(4, lastSequence),
  ];
  for (const table of tables.values()) edit.push(table.field);
  return encodeRecord(Buffer.concat(edit));
}

/** The old MANIFEST stays current until the new one is durable. LevelDB deletes it, along with any crash leftovers. */
export async function rewriteLargeManifest(directory: string, manifest: LevelManifest): Promise<void> {
  if (manifest.sizeBytes < REWRITE_BYTES) return;
  const name = nextManifestName(manifest);
  const temporary = join(directory, `${nextNumber(manifest)}.dbtmp`);
  await writeFile(join(directory, name), encodeManifest(manifest), { flush: true });
  await writeFile(temporary, `${name}\n`, { flush: true });
  await syncDirectory(directory);
  await renamePath(temporary, join(directory, 'CURRENT'));
  await syncDirectory(directory);
}
