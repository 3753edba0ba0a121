/**
 * A short MANIFEST in the place of a long one.
 *
 * LevelDB adds an edit for each table that it writes or drops, and begins a new MANIFEST only when it is opened. Until then it reads
 * the old one, and keeps in memory every table that was ever named there: three bytes for each one of the file, which grows
 * by up to a thousandth of all that is written. After months of uptime that would be more than a node has.
 */
import { rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { syncDirectory } from './directory-sync.js';
import { COMPARATOR, type LevelManifest } from './manifest.js';
import { encodeRecord } from './record-format.js';

/** What 200,000 tables take, that is 400 GiB. */
const REWRITE_BYTES = 16 * 1024 * 1024;

function varint(value: number): Buffer {
  const bytes: number[] = [];
  let left = value;
  for (; left >= 128; left = Math.floor(left / 128)) bytes.push((left % 128) + 128);
  return Buffer.from([...bytes, left]);
}

const field = (tag: number, value: number): Buffer => Buffer.concat([varint(tag), varint(value)]);

/** All in one edit, as LevelDB begins its own. */
function encodeManifest({ logNumber, prevLogNumber, nextFile, lastSequence, tables }: LevelManifest): Buffer {
  const edit = [
    field(1, COMPARATOR.length),
    Buffer.from(COMPARATOR),
    field(2, logNumber),
    field(9, prevLogNumber),
    // LevelDB gives its next MANIFEST this number: not that of the one which is in force until then.
    field(3, nextFile + 1),
    field(4, lastSequence),
  ];
  for (const table of tables.values()) edit.push(table.field);
  return encodeRecord(Buffer.concat(edit));
}

/** The old one is in force until the new one is durable. LevelDB removes it, as it removes what a crash leaves of this. */
export async function rewriteLargeManifest(directory: string, manifest: LevelManifest): Promise<void> {
  if (manifest.sizeBytes < REWRITE_BYTES) return;
  const number = String(manifest.nextFile).padStart(6, '0');
  const temporary = join(directory, `${number}.dbtmp`);
  await writeFile(join(directory, `MANIFEST-${number}`), encodeManifest(manifest), { flush: true });
  await writeFile(temporary, `MANIFEST-${number}\n`, { flush: true });
  await syncDirectory(directory);
  await rename(temporary, join(directory, 'CURRENT'));
  await syncDirectory(directory);
}
