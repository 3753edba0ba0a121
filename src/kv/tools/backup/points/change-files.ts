/** Finds the newest record of each key in the data files of restore points. Rejects with `BackupError`. */
import { crc32c } from 'node:zlib';
import { DecodeError } from '../../../../raft/byte-reader.ts';
import { isReserved } from '../../../api/data/reserved-keys.ts';
import { decodeStoredItem, splitRecords } from '../../../api/format/backup-page.ts';
import {
  decodePageRecord,
  kindOfPageRecord,
  nameOfPageRecord,
  PageKind,
  revisionOfPageRecord,
} from '../../../api/format/page-codec.ts';
import { fileError, type ProgressListener, readStoredFile, unpackDataFile } from '../archive/backup-reader.ts';
import { Cipher } from '../archive/cipher.ts';
import { type DataFile, isDamage } from '../archive/manifest.ts';
import { isInRange, type NameRange } from '../archive/name-range.ts';
import { BackupError, folderOf, readAhead, type Target } from '../archive/target.ts';
import { baseHint, type Entry, timeText } from './catalog.ts';
import { type Point, pointFolder } from './point-file.ts';

/** The memory for the keys that have changed. If there are more, the files are read once for each part of the keys. */
export const INDEX_BYTES = 96 * 1024 * 1024;
/** What an entry of a map takes besides the characters of its key. */
export const KEY_OVERHEAD_BYTES = 80;
/** Files are read several times, and a day has thousands. This much of them is fetched only once. */
const CACHE_BYTES = 48 * 1024 * 1024;
const HASHES = 2 ** 32;

/** A data file, and the point to which it belongs. */
interface Source {
  readonly entry: Entry;
  readonly id: string;
  readonly file: DataFile;
  cached?: Buffer;
  isValidated?: true;
}

interface MergeOptions {
  /** Reads the records of the range that precede the changes. They are yielded for the keys that have not changed. */
  readonly base?: (onProgress: ProgressListener) => AsyncIterable<Buffer[]>;
  readonly indexBytes?: number;
  readonly onProgress?: ProgressListener | undefined;
}

/** Adds the folder to an error in the files of a point, and the last point that does not depend on them. */
export function inPoint({ previous, order, chain }: Entry, error: unknown): unknown {
  if (!isDamage(error)) return error;
  if (previous === null) return new BackupError(error.message + baseHint(chain.base));
  return new BackupError(
    `${error.message} (in ${pointFolder(order)}); the last restore point before it is ${timeText(previous.createdMs)}`,
  );
}

export class ChangeFiles {
  readonly #storage: Target;
  readonly #secret: Buffer | null;
  readonly #sources: Source[] = [];
  #freeCacheBytes: number;

  constructor(storage: Target, secret: Buffer | null, cacheBytes = CACHE_BYTES) {
    this.#storage = storage;
    this.#secret = secret;
    this.#freeCacheBytes = cacheBytes;
  }

  add(entry: Entry, { id, files }: Point, part: 'changes' | 'leases'): void {
    for (const file of files) if (file.shard === part) this.#sources.push({ entry, id, file });
  }

  /** Fills the cache. */
  async prefetch(): Promise<void> {
    for (const source of this.#sources) if (source.file.bytes <= this.#freeCacheBytes) await this.#fetch(source);
  }

  /** Checks every file and record. */
  async verify(): Promise<void> {
    for await (const _ of this.#read(this.#sources));
  }

  /** Yields the record or removal with the highest revision of each key in the range, in no particular order. */
  async *latest(range: NameRange, options: MergeOptions = {}): AsyncGenerator<Buffer[]> {
    const { base, indexBytes = INDEX_BYTES, onProgress } = options;
    for (let from = 0; from < HASHES;) {
      const index = new RevisionIndex(from, indexBytes);
      const progressOf = (step: 0 | 1 | 2) => (share: number) =>
        onProgress?.((from + ((index.to - from) * (step + share)) / 3) / HASHES);
      const relevant = new Set<Source>();
      for await (const { source, records } of this.#read(this.#sources, progressOf(0))) {
        for (const record of records) {
          const name = nameOfPageRecord(record);
          if (!isInRange(name, range)) continue;
          index.add(name, revisionOfPageRecord(record));
          relevant.add(source);
        }
      }
      for await (const records of base?.(progressOf(1)) ?? [])
        yield records.filter((record) => index.isUnchanged(nameOfPageRecord(record)));
      for await (const { records } of this.#read([...relevant], progressOf(2)))
        yield records.filter((record) => index.take(record));
      from = index.to;
    }
  }

  /** Yields the validated records of each file. */
  async *#read(sources: readonly Source[], onProgress?: ProgressListener) {
    const fetch = async (source: Source) => ({ source, stored: await this.#fetch(source) });
    let done = 0;
    for await (const { source, stored } of readAhead(sources, fetch, ({ file }) => file.bytes)) {
      yield { source, records: this.#unpack(source, stored) };
      onProgress?.(++done / sources.length);
    }
  }

  async #fetch(source: Source): Promise<Buffer> {
    const { entry, file, cached } = source;
    if (cached !== undefined) return cached;
    const folder = folderOf(this.#storage, pointFolder(entry.order));
    const stored = await readStoredFile(folder, file).catch((error) => Promise.reject(inPoint(entry, error)));
    if (stored.length <= this.#freeCacheBytes) {
      this.#freeCacheBytes -= stored.length;
      // A small buffer is a view into a shared pool, all of which would stay in memory without the copy.
      source.cached = Buffer.allocUnsafeSlow(stored.length);
      stored.copy(source.cached);
    }
    return stored;
  }

  #unpack(source: Source, stored: Buffer): Buffer[] {
    const { entry, id, file } = source;
    try {
      const records = [...splitRecords(unpackDataFile(stored, this.#secret && new Cipher(this.#secret, id), file))];
      if (!source.isValidated) for (const record of records) validate(record, file);
      source.isValidated = true;
      return records;
    } catch (error) {
      throw inPoint(entry, error instanceof DecodeError ? fileError(file, error.message) : error);
    }
  }
}

/**
 * The highest revisions of the keys with a hash in `[from, to)`. `to` is lowered until they fit in memory. Keys are
 * divided by their own hash, because a hash tag can put any number of them into one slot.
 */
class RevisionIndex {
  to = HASHES;
  readonly #from: number;
  readonly #revisions = new Map<string, number>();
  #freeBytes: number;

  constructor(from: number, maxBytes: number) {
    this.#from = from;
    this.#freeBytes = maxBytes;
  }

  add(name: string, revision: number): void {
    if (!this.#covers(name)) return;
    const known = this.#revisions.get(name);
    if (known === undefined) this.#freeBytes -= name.length + KEY_OVERHEAD_BYTES;
    this.#revisions.set(name, Math.max(known ?? 0, revision));
    while (this.#freeBytes < 0 && this.to - this.#from > 1) this.#halve();
  }

  isUnchanged(name: string): boolean {
    return this.#covers(name) && !this.#revisions.has(name);
  }

  /** True for the newest record of a key, but only once: the write of an unfinished transaction is in two points. */
  take(record: Buffer): boolean {
    const name = nameOfPageRecord(record);
    const revision = this.#revisions.get(name);
    return revision !== undefined && revision === revisionOfPageRecord(record) && this.#revisions.delete(name);
  }

  #halve(): void {
    this.to = Math.ceil((this.#from + this.to) / 2);
    for (const name of this.#revisions.keys())
      if (!this.#covers(name) && this.#revisions.delete(name)) this.#freeBytes += name.length + KEY_OVERHEAD_BYTES;
  }

  #covers(name: string): boolean {
    const hash = this.to - this.#from === HASHES ? 0 : crc32c(Buffer.from(name, 'latin1'));
    return hash >= this.#from && hash < this.to;
  }
}

function validate(record: Buffer, { shard }: DataFile): void {
  const decode = kindOfPageRecord(record) === PageKind.KeyRemoved ? decodePageRecord : decodeStoredItem;
  const { kind, key } = decode(record);
  if (kind === 'idempotency' || isReserved(key) !== (shard === 'leases'))
    throw new DecodeError('has a record of the wrong kind');
}
