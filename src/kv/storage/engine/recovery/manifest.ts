/**
 * Parses LevelDB's MANIFEST to find the live logs and tables.
 *
 *   CURRENT   := the MANIFEST's file name, "\n"
 *   MANIFEST  := edit*                      each a record (record-format.ts), applied in order
 *   edit      := field*
 *   field     := 1 string                   comparator
 *              | 2 n                        log number: logs below it are obsolete
 *              | 3 n                        next file number
 *              | 4 n                        last sequence number used so far
 *              | 5 level key                where the level's next compaction starts
 *              | 6 level n                  table n is gone
 *              | 7 level n size key key     table n is new
 *              | 9 n                        previous log number (old versions of LevelDB)
 *
 * Numbers are varints; strings and keys have a varint length prefix (db/version_edit.cc in LevelDB).
 *
 * LevelDB syncs each edit before writing the next, so invalid bytes with no record after them are a torn write and are
 * dropped. Anything else is corruption. Dropping a corrupt last edit also yields a prefix of the writes.
 */
import { readFileSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { ByteReader } from '../../../../raft/byte-reader.ts';
import { LevelFileError } from '../errors.ts';
import { BLOCK_BYTES, blockStart, hasRecordAfter, RecordWalker } from './record-format.ts';

export const COMPARATOR = 'leveldb.BytewiseComparator';
/**
 * LevelDB creates a database with this MANIFEST, and replaces it before the first open returns. It does not sync the
 * file, so after a power failure during that open, CURRENT can name a MANIFEST whose content is lost.
 */
const FIRST_MANIFEST = 'MANIFEST-000001';
/** An edit names only a few tables, so a longer invalid tail is not a torn write. */
const MAX_TORN_BYTES = 64 * 1024;
/** The file is read in chunks because it may not fit in memory. */
const CHUNK_BYTES = 32 * BLOCK_BYTES;

export interface LevelTable {
  readonly sizeBytes: number;
  /** Internal keys, which end with a type and a sequence number. */
  readonly firstKey: Buffer;
  readonly lastKey: Buffer;
  /** The encoded edit field that added the table. */
  readonly field: Buffer;
}

export interface LevelManifest {
  readonly file: string;
  readonly sizeBytes: number;
  /** Higher than the number of any file except logs. */
  readonly nextFile: number;
  /** Logs with this number and above are live. */
  readonly logNumber: number;
  /** 0 if there is none. */
  readonly prevLogNumber: number;
  /** At least the sequence number before the first record of log `logNumber`. */
  readonly lastSequence: number;
  readonly tables: ReadonlyMap<number, LevelTable>;
  /** The offset of a torn tail to truncate, or null. */
  readonly tornAt: number | null;
}

interface Draft {
  comparator: string | null;
  logNumber: number | null;
  prevLogNumber: number;
  nextFile: number | null;
  lastSequence: number | null;
  readonly tables: Map<number, LevelTable>;
}

function applyEdit(draft: Draft, record: Buffer): void {
  const edit = new ByteReader(record);
  const readString = (field: string): Buffer => edit.raw(edit.varint(field), field);
  while (edit.remaining > 0) {
    const from = edit.offset;
    const tag = edit.varint('tag');
    if (tag === 1) draft.comparator = readString('comparator').toString();
    else if (tag === 2) draft.logNumber = edit.varint('log number');
    else if (tag === 3) draft.nextFile = edit.varint('next file number');
    else if (tag === 4) draft.lastSequence = edit.varint('last sequence number');
    else if (tag === 9) draft.prevLogNumber = edit.varint('previous log number');
    else if (tag === 5) {
      edit.varint('level');
      readString('compaction key');
    } else if (tag === 6) {
      edit.varint('level');
      draft.tables.delete(edit.varint('table number'));
    } else if (tag === 7) {
      edit.varint('level');
      const number = edit.varint('table number');
      const sizeBytes = edit.varint('table size');
      const [first, last] = [readString('first key'), readString('last key')];
      // A table can stay for months, so it must retain neither the record nor a part of Node's buffer pool.
      const field = Buffer.alloc(edit.offset - from, record.subarray(from, edit.offset));
      const inField = (key: Buffer) =>
        field.subarray(key.byteOffset - record.byteOffset - from).subarray(0, key.length);
      draft.tables.set(number, { sizeBytes, firstKey: inField(first), lastKey: inField(last), field });
    } else throw new RangeError(`has the unknown field ${tag}`);
  }
}

function tryEdit(draft: Draft, record: Buffer): string | null {
  try {
    applyEdit(draft, record);
    return null;
  } catch (error) {
    if (error instanceof RangeError) return `an edit cannot be read: it ${error.message}`;
    throw error;
  }
}

/** Returns fewer than `length` bytes only at the end of the file. */
export async function readAt(file: FileHandle, from: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(length);
  let have = 0;
  for (let got = 1; got > 0 && have < length; have += got) {
    ({ bytesRead: got } = await file.read(bytes, have, length - have, from + have));
  }
  return bytes.subarray(0, have);
}

/** True if the invalid bytes from `end` on can be a single torn edit. */
async function isTorn(file: FileHandle, sizeBytes: number, end: number): Promise<boolean> {
  if (sizeBytes - end > MAX_TORN_BYTES) return false;
  const block = blockStart(end);
  return !hasRecordAfter(await readAt(file, block, sizeBytes - block), end - block);
}

/** Rejects with `LevelFileError` if the file is corrupt. */
async function parseManifest(name: string, file: FileHandle, earlier: LevelManifest | null): Promise<LevelManifest> {
  const draft: Draft = {
    comparator: null,
    logNumber: null,
    prevLogNumber: 0,
    nextFile: null,
    lastSequence: null,
    ...earlier,
    tables: new Map(earlier?.tables),
  };
  const from = earlier?.tornAt ?? earlier?.sizeBytes ?? 0;
  let unreadable: string | null = null;
  const walker = new RecordWalker((record) => {
    unreadable = tryEdit(draft, record);
    return unreadable;
  }, from);
  const { size: sizeBytes } = await file.stat();
  for (let at = blockStart(from); at < sizeBytes; at += CHUNK_BYTES) {
    if (!walker.push(await readAt(file, at, Math.min(CHUNK_BYTES, sizeBytes - at)))) break;
  }
  const { end, broken } = walker.finish();
  if (unreadable !== null) throw new LevelFileError(name, unreadable);
  if (broken !== null && !(await isTorn(file, sizeBytes, end))) {
    throw new LevelFileError(name, `${broken}, at byte ${end} or after`);
  }
  const { comparator, logNumber, prevLogNumber, nextFile, lastSequence, tables } = draft;
  if (comparator !== null && comparator !== COMPARATOR) {
    throw new LevelFileError(name, `unknown comparator ${JSON.stringify(comparator)}`);
  }
  if (logNumber === null || nextFile === null || lastSequence === null) {
    throw new LevelFileError(name, 'its first edits are missing');
  }
  const tornAt = broken === null ? null : end;
  return { file: name, sizeBytes, nextFile, logNumber, prevLogNumber, lastSequence, tables, tornAt };
}

/**
 * Returns null if there is no database yet, or its creation was interrupted. Rejects with `LevelFileError` if files are
 * missing or corrupt.
 * @param earlier a result from while the database has stayed open. Only the edits after it are read.
 */
export async function readManifest(
  directory: string,
  names: readonly string[],
  earlier: LevelManifest | null = null,
): Promise<LevelManifest | null> {
  const rows = names.find((name) => /\.(ldb|sst)$/.test(name));
  if (!names.includes('CURRENT')) {
    // Before LevelDB writes its first row it makes CURRENT durable.
    if (rows !== undefined) throw new LevelFileError('CURRENT', `file is missing from a database that has ${rows}`);
    return null;
  }
  const current = readFileSync(join(directory, 'CURRENT'), 'utf8');
  const name = /^(MANIFEST-\d+)\n$/.exec(current)?.[1];
  if (name === undefined) throw new LevelFileError('CURRENT', 'does not name a MANIFEST');
  if (!names.includes(name)) throw new LevelFileError('CURRENT', `it names ${name}, which is missing`);
  if (name === FIRST_MANIFEST && rows === undefined) return null;
  await using file = await open(join(directory, name));
  return await parseManifest(name, file, earlier?.file === name ? earlier : null);
}
