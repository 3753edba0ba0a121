/**
 * Reads a closed LevelDB database without writing anything. LevelDB cannot do that: opening a database creates a table,
 * a log and a MANIFEST. This reader blocks the event loop and is much slower, so it serves only while the disk is full.
 */

import { closeSync, openSync, readSync } from 'node:fs';
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ByteReader } from '../../../raft/byte-reader.ts';
import type { EngineOp, EngineRange, EngineRow, SizeMark } from '../../../raft/index.ts';
import { firstAtLeast, type Row, takeRange } from '../../../raft/sorted-rows.ts';
import { EngineCorruptError } from './errors.ts';
import type { LiveTable } from './level-binding.ts';
import { MemoryRows } from './memory-rows.ts';
import { BATCH_HEADER_BYTES, liveLogs } from './recovery/log-repair.ts';
import { type LevelTable, readManifest } from './recovery/manifest.ts';
import { walkRecords } from './recovery/record-format.ts';
import {
  entriesIn,
  FOOTER_BYTES,
  type Handle,
  KEY_TRAILER_BYTES,
  readFooter,
  readHandle,
  tableName,
} from './recovery/table-format.ts';
import { sizeMarks } from './size-marks.ts';

const CACHED_INDEXES = 64;

/** One version of a row. The highest sequence number is the current one. */
interface Version extends Row {
  readonly sequence: number;
}

interface Cursor {
  row: Version;
  readonly rest: Iterator<Version, void>;
}

const userKey = (key: Buffer): Buffer => key.subarray(0, -KEY_TRAILER_BYTES);

const tableOf = ([number, { sizeBytes, firstKey, lastKey }]: [number, LevelTable]): LiveTable => ({
  name: tableName(number),
  sizeBytes,
  firstKey: userKey(firstKey),
  lastKey: userKey(lastKey),
});

/** Decodes a write batch from a log (db/write_batch.cc). */
function opsOf(batch: Buffer): EngineOp[] {
  const reader = new ByteReader(batch.subarray(BATCH_HEADER_BYTES));
  const bytes = (): Buffer => reader.raw(reader.varint('length'), 'bytes');
  const ops: EngineOp[] = [];
  while (reader.remaining > 0) {
    const isPut = reader.varint('type') !== 0;
    ops.push({ key: bytes(), value: isPut ? bytes() : null });
  }
  return ops;
}

function versionsIn(block: Buffer, handle: Handle): Version[] {
  let key: Buffer = Buffer.alloc(0);
  return entriesIn(block, handle).map(({ shared, keyRest, value }) => {
    key = Buffer.concat([key.subarray(0, shared), keyRest]);
    const trailer = key.subarray(-KEY_TRAILER_BYTES);
    const sequence = trailer.readUIntLE(1, 6) + trailer[7]! * 2 ** 48;
    return { key: userKey(key), value: trailer[0] === 0 ? null : value, sequence };
  });
}

/** Yields the sorted rows in the direction of the range, from where it begins. */
function* fromStart<T extends Row>(rows: readonly T[], { gte, lt, reverse }: EngineRange): Generator<T, void> {
  if (reverse) for (let i = firstAtLeast(rows, lt) - 1; i >= 0; i--) yield rows[i]!;
  else for (let i = firstAtLeast(rows, gte); i < rows.length; i++) yield rows[i]!;
}

export class LevelReader {
  readonly #name: string;
  readonly #directory: string;
  readonly #tables: readonly LiveTable[];
  readonly #logged: MemoryRows;
  readonly #indexes = new Map<LiveTable, readonly Version[]>();

  private constructor(name: string, directory: string, tables: LiveTable[], logged: MemoryRows) {
    this.#name = name;
    this.#directory = directory;
    this.#tables = tables;
    this.#logged = logged;
  }

  /** The logs must have been repaired. A directory without a database, or none at all, has no rows. */
  static async open(name: string, directory: string): Promise<LevelReader> {
    const names = await listFiles(directory);
    const manifest = await readManifest(directory, names);
    const logged = new MemoryRows();
    for (const log of manifest === null ? [] : liveLogs(names, manifest)) {
      walkRecords(await readFile(join(directory, log.name)), (batch) => {
        logged.write(opsOf(batch));
        return null;
      });
    }
    return new LevelReader(name, directory, Array.from(manifest?.tables ?? [], tableOf), logged);
  }

  get(key: Uint8Array): Buffer | undefined {
    return this.#range({ gte: key, lt: Buffer.concat([key, Buffer.of(0)]), limit: 1 })[0]?.value;
  }

  async getMany(keys: readonly Uint8Array[]): Promise<(Buffer | undefined)[]> {
    return keys.map((key) => this.get(key));
  }

  async range(range: EngineRange): Promise<EngineRow[]> {
    return this.#range(range);
  }

  sizeMarks(range: Pick<EngineRange, 'gte' | 'lt'>): Promise<SizeMark[]> {
    return sizeMarks(this.#directory, this.#tables, range);
  }

  #range(range: EngineRange): EngineRow[] {
    try {
      return takeRange(this.#merge(range), range);
    } catch (error) {
      throw error instanceof RangeError ? new EngineCorruptError(this.#name, error.message, { cause: error }) : error;
    }
  }

  /** Yields the current version of each row in order. A table is read only once the scan reaches it. */
  *#merge(range: EngineRange): Generator<Row> {
    const { gte, lt, reverse } = range;
    const order = (a: Buffer, b: Buffer): number => (reverse ? b.compare(a) : a.compare(b));
    const entryOf = (table: LiveTable): Buffer => (reverse ? table.lastKey : table.firstKey);
    const ahead = this.#tables
      .filter(({ firstKey, lastKey }) => lastKey.compare(gte) >= 0 && firstKey.compare(lt) < 0)
      .sort((a, b) => order(entryOf(a), entryOf(b)));
    const cursors: Cursor[] = [];
    const add = (rest: Cursor['rest']): void => {
      const { value: row } = rest.next();
      if (row === undefined || row.key.compare(gte) < 0 || row.key.compare(lt) >= 0) return;
      cursors.push({ row, rest });
      cursors.sort((a, b) => order(a.row.key, b.row.key));
    };
    add(this.#scanLogs(range));
    // A reverse scan meets the versions of a row oldest first, so a row is complete only when the next one begins.
    for (let next = 0, newest: Version | undefined; ;) {
      while (next < ahead.length && (cursors[0] === undefined || order(entryOf(ahead[next]!), cursors[0].row.key) <= 0))
        add(this.#scanTable(ahead[next++]!, range));
      const cursor = cursors.shift();
      const isSameRow = newest !== undefined && cursor?.row.key.equals(newest.key);
      if (newest !== undefined && !isSameRow) yield newest;
      if (cursor === undefined) return;
      if (!isSameRow || cursor.row.sequence > newest!.sequence) newest = cursor.row;
      add(cursor.rest);
    }
  }

  *#scanLogs(range: EngineRange): Generator<Version, void> {
    for (const row of fromStart(this.#logged.sorted(), range)) yield { ...row, sequence: Number.MAX_VALUE };
  }

  *#scanTable(table: LiveTable, range: EngineRange): Generator<Version, void> {
    // The key of an index entry is at least that of its block's last row.
    const index = this.#indexOf(table);
    const { gte, lt, reverse } = range;
    const first = reverse ? Math.min(firstAtLeast(index, lt), index.length - 1) : firstAtLeast(index, gte);
    for (let i = first; i >= 0 && i < index.length; i += reverse ? -1 : 1) {
      const handle = readHandle(new ByteReader(index[i]!.value!), table.sizeBytes);
      yield* fromStart(versionsIn(this.#read(table, handle), handle), range);
    }
  }

  #indexOf(table: LiveTable): readonly Version[] {
    const cached = this.#indexes.get(table);
    if (cached !== undefined) return cached;
    const { sizeBytes } = table;
    const handle = readFooter(this.#read(table, { offset: sizeBytes - FOOTER_BYTES, end: sizeBytes }), sizeBytes).index;
    const block = this.#read(table, handle);
    // An entry that copies the key of a deletion still has a value.
    const entries = entriesIn(block, handle);
    const index = versionsIn(block, handle).map((version, i) => ({ ...version, value: entries[i]!.value }));
    if (this.#indexes.size >= CACHED_INDEXES) this.#indexes.delete(this.#indexes.keys().next().value!);
    this.#indexes.set(table, index);
    return index;
  }

  #read({ name }: LiveTable, { offset, end }: Handle): Buffer {
    const fd = openSync(join(this.#directory, name), 'r');
    try {
      const bytes = Buffer.alloc(end - offset);
      readSync(fd, bytes, 0, bytes.length, offset);
      return bytes;
    } finally {
      closeSync(fd);
    }
  }
}

/** Empty if the disk was too full to create the directory. */
export const listFiles = (directory: string): Promise<string[]> =>
  readdir(directory).catch((error: NodeJS.ErrnoException) => (error.code === 'ENOENT' ? [] : Promise.reject(error)));
