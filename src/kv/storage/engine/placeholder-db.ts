/**
 * An empty database, open for the life of the process, that stands in for two options which the binding lacks.
 *
 * No memory mapping. LevelDB maps the first 1,000 tables of a process and reads the others with `pread`. Mapped tables
 * add up to 2 GiB to the resident size, and turn an I/O error into SIGBUS. This database's tables take all mappings.
 *
 * Lookups without a snapshot. `getMany` takes one unless it is given one, and no snapshot may be open during a write
 * (level-range.ts), so lookups and writes would have to wait for each other. A lookup uses only a snapshot's sequence
 * number. This database's is higher than any other's, so it reads the latest rows and does not affect compaction.
 */
import { existsSync, fstatSync, linkSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Level } from 'level';
import type { Db, NativeSnapshot } from './level-range.js';
import { encodeManifest, varint } from './recovery/manifest-rewrite.js';
import { emptyTable, tableNames } from './recovery/table-format.js';

/** `MaxMmaps` in env_posix.cc. */
const MAPPED_TABLES = 1_000;
/** All tables are hard links to this file. */
const TABLE_FILE = 'table';
/** Tables of the last level are never compacted. */
const LAST_LEVEL = 6;
const NEW_TABLE_TAG = 7;
/** Sequence numbers have 56 bits. */
const LAST_SEQUENCE = 2 ** 55;
/** Follows a stored key: a value with sequence number 0. */
const KEY_TRAILER = Buffer.of(1, 0, 0, 0, 0, 0, 0, 0);

interface Placeholder {
  /** Referenced so that it is not collected. */
  readonly db: Db;
  /** Makes a lookup in any database read its latest rows. */
  readonly latest: NativeSnapshot;
}

let opening: Promise<Placeholder> | null = null;

/** Opens the database once. Its files exist only briefly: in the temporary directory, or else at `fallback`. */
export function openPlaceholder(fallback: string): Promise<Placeholder> {
  opening ??= open(join(tmpdir(), 'quorate-'))
    .catch(() => open(fallback))
    .catch((error: unknown) => {
      opening = null;
      throw error;
    });
  return opening;
}

async function open(pathPrefix: string): Promise<Placeholder> {
  const directory = mkdtempSync(pathPrefix);
  try {
    const keys = Array.from({ length: MAPPED_TABLES }, (_, i) => Buffer.of(i >> 8, i));
    writeFiles(directory, keys);
    // The table cache is sharded by hash, so it needs spare capacity to evict nothing.
    const db = new Level<Uint8Array, Buffer>(directory, {
      keyEncoding: 'buffer',
      maxOpenFiles: 16 * MAPPED_TABLES,
    }) as Db;
    await db.open();
    await db.get(keys[0]!);
    // Another copy of this module, as under Jest or in a worker thread, may have taken the mappings. Each table would
    // then keep a descriptor, which child processes inherit.
    if (!hasDescriptor(join(directory, TABLE_FILE))) await db.getMany(keys);
    return { db, latest: db.snapshot() };
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** Whether this process has the file open. False where descriptors cannot be listed. */
function hasDescriptor(path: string): boolean {
  const file = statSync(path);
  return (existsSync('/dev/fd') ? readdirSync('/dev/fd') : []).some((descriptor) => {
    try {
      const { dev, ino } = fstatSync(Number(descriptor));
      return dev === file.dev && ino === file.ino;
    } catch {
      // Closed since the listing.
      return false;
    }
  });
}

/** Writes a database with one table for each key. */
function writeFiles(directory: string, keys: readonly Buffer[]): void {
  const table = emptyTable();
  const original = join(directory, TABLE_FILE);
  writeFileSync(original, table);
  const tables = new Map<number, { sizeBytes: number; field: Buffer }>();
  for (const key of keys) {
    const number = tables.size + 2;
    linkSync(original, join(directory, tableNames(number)[0]));
    const bound = [varint(key.length + KEY_TRAILER.length), key, KEY_TRAILER];
    const field = Buffer.concat([...[NEW_TABLE_TAG, LAST_LEVEL, number, table.length].map(varint), ...bound, ...bound]);
    tables.set(number, { sizeBytes: table.length, field });
  }
  const manifest = { logNumber: 0, prevLogNumber: 0, nextFile: tables.size + 2, lastSequence: LAST_SEQUENCE, tables };
  writeFileSync(join(directory, 'MANIFEST-000001'), encodeManifest(manifest));
  writeFileSync(join(directory, 'CURRENT'), 'MANIFEST-000001\n');
}
