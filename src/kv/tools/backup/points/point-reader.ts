/** Reads the state at a restore point: its base, overlaid with the changes since. Rejects with `BackupError`. */
import { crc32c } from '@node-rs/crc32';
import { DecodeError } from '../../../../raft/byte-reader.js';
import { isReserved } from '../../../api/data/reserved-keys.js';
import { decodeStoredItem, shiftExpiry, splitRecords } from '../../../api/format/backup-page.js';
import {
  decodePageRecord,
  keyOfPageRecord,
  kindOfPageRecord,
  nameOfPageRecord,
  PageKind,
  revisionOfPageRecord,
} from '../../../api/format/page-codec.js';
import {
  BackupReader,
  fileError,
  type ProgressListener,
  type Restorable,
  readDataFile,
} from '../archive/backup-reader.js';
import { Cipher } from '../archive/cipher.js';
import { type DataFile, isDamage, KeyError, MANIFEST_FILE } from '../archive/manifest.js';
import { BackupError, folderOf, readAhead, type Target } from '../archive/target.js';
import { type Entry, timeText } from './catalog.js';
import { pointFolder, readPoint, type StoredPoint } from './point-file.js';

/** The memory for the keys that have changed. If there are more, the files are read once for each part of the keys. */
const INDEX_BYTES = 192 * 1024 * 1024;
const KEY_OVERHEAD_BYTES = 80;
const HASHES = 2 ** 32;

/** A data file, and the point or base to which it belongs. */
interface Source {
  readonly entry: Entry;
  readonly folder: Target;
  readonly id: string;
  readonly file: DataFile;
}

/** Adds the folder to an error in the files of a point, and the last point that does not depend on them. */
function inPoint({ previous, order }: Entry, error: unknown): unknown {
  if (!isDamage(error) || previous === null) return error;
  return new BackupError(
    `${error.message} (in ${pointFolder(order)}); the last restore point before it is ${timeText(previous.createdMs)}`,
  );
}

export class PointReader implements Restorable {
  manifest: Restorable['manifest'];
  point: StoredPoint;
  indexBytes = INDEX_BYTES;
  readonly #base: BackupReader;
  readonly #secret: Buffer | null;
  /** Leases are stored whole, so only those of the last point count. */
  readonly #sources: Record<'base' | 'changes' | 'leases' | 'oldLeases', Source[]> = {
    base: [],
    changes: [],
    leases: [],
    oldLeases: [],
  };

  private constructor(base: BackupReader, point: StoredPoint, secret: Buffer | null) {
    this.manifest = base.manifest;
    this.point = point;
    this.#base = base;
    this.#secret = secret;
  }

  /** Reads the points from the base up to `last`, which must be restorable, and checks that each follows the other. */
  static async open(storage: Target, last: Entry, secret: Buffer | null): Promise<PointReader> {
    const entries = [last];
    while (entries.at(-1)!.previous !== null) entries.push(entries.at(-1)!.previous!);
    const read = (entry: Entry) =>
      readPoint(storage, entry.name, secret).then(
        (point) => ({ entry, point }),
        (error: unknown) => Promise.reject(inPoint(entry, error)),
      );
    const { entry, point } = await read(entries.pop()!);
    const folder = folderOf(storage, last.chain.base!.path);
    const foreign = new BackupError(`${folder.location}/${MANIFEST_FILE} belongs to another backup`);
    // The key has opened the point, so it is the right one.
    const base = await BackupReader.open(folder, secret).catch((error) =>
      Promise.reject(error instanceof KeyError ? foreign : error),
    );
    const { id, created, files } = base.manifest;
    if (id !== point.id || created !== point.created) throw foreign;
    const reader = new PointReader(base, point, secret);
    reader.#sources.base = files.map((file) => ({ entry, folder, id, file }));
    for await (const next of readAhead(entries.reverse(), read)) reader.#append(storage, next.entry, next.point);
    return reader;
  }

  #append(storage: Target, entry: Entry, point: StoredPoint): void {
    const { id, created, access = this.manifest.access } = point;
    if (point.previous?.sha256 !== this.point.sha256)
      throw inPoint(entry.previous!, new BackupError(`${this.point.name} is not the file that ${point.name} follows`));
    const { changes, leases, oldLeases } = this.#sources;
    const folder = folderOf(storage, pointFolder(point.order));
    oldLeases.push(...leases.splice(0));
    for (const file of point.files) (file.shard === 'leases' ? leases : changes).push({ entry, folder, id, file });
    this.point = point;
    this.manifest = { id, created, access, shards: [point] };
  }

  /**
   * Checks every file and record that the point needs, and that they yield as many keys as the cluster had.
   * @param isWholeChain also checks the files that only the earlier points need
   */
  async verify(onProgress?: ProgressListener, isWholeChain = false): Promise<void> {
    await this.#base
      .verify((share) => onProgress?.(share / 2))
      .catch((error: unknown) => {
        throw isDamage(error)
          ? new BackupError(`${error.message} (in ${this.#sources.base[0]?.folder.location})`)
          : error;
      });
    if (this.point.id === this.#base.manifest.id) return;
    for await (const _ of this.#read(isWholeChain ? this.#sources.oldLeases : [], true));
    let keys = 0;
    for await (const records of this.#merged((share) => onProgress?.((1 + share) / 2))) keys += records.length;
    if (keys !== this.point.keys)
      throw new BackupError(`the changes up to ${this.point.name} yield ${keys} keys instead of ${this.point.keys}`);
  }

  async *records(onProgress?: ProgressListener): AsyncGenerator<Iterable<Buffer>> {
    if (this.point.id === this.#base.manifest.id) return yield* this.#base.records(onProgress);
    const shiftMs = Date.parse(this.point.created) - this.point.cluster_time_ms;
    for await (const records of this.#merged(onProgress)) {
      if (shiftMs !== 0) for (const record of records) shiftExpiry(decodeStoredItem(record), shiftMs);
      yield records;
    }
  }

  /** Yields the current record of each key. Omits the base's idempotency records, which are outdated. */
  async *#merged(onProgress?: ProgressListener): AsyncGenerator<Buffer[]> {
    const { base, changes, leases } = this.#sources;
    for (let from = 0; from < HASHES; ) {
      const { revisions, to } = await this.#index([...changes, ...leases], from);
      const isUnchanged = (key: Buffer): boolean =>
        !isReserved(key) && isWithin(key, from, to) && !revisions.has(key.toString('latin1'));
      // Deleting the key skips a duplicate: the write of an unfinished transaction appears in two points.
      const isLatest = (key: string, record: Buffer): boolean =>
        revisions.get(key) === revisionOfPageRecord(record) && revisions.delete(key);
      const sources = [...base, ...changes, ...leases];
      let done = 0;
      for await (const records of this.#read(sources, false)) {
        const isBase = done++ < base.length;
        yield records.filter((record) => {
          if (kindOfPageRecord(record) !== PageKind.Key) return false;
          const key = keyOfPageRecord(record);
          return isBase ? isUnchanged(key) : isLatest(key.toString('latin1'), record);
        });
        onProgress?.((from + ((to - from) * done) / sources.length) / HASHES);
      }
      from = to;
    }
  }

  /** Finds the highest revision of the keys with a hash in `[from, to)`, for a `to` with which they fit in memory. */
  async #index(sources: readonly Source[], from: number) {
    const revisions = new Map<string, number>();
    let [to, bytes] = [HASHES, 0];
    const halve = (): void => {
      to = Math.ceil((from + to) / 2);
      for (const key of revisions.keys())
        if (!isWithin(Buffer.from(key, 'latin1'), from, to) && revisions.delete(key))
          bytes -= key.length + KEY_OVERHEAD_BYTES;
    };
    for await (const records of this.#read(sources, from === 0)) {
      for (const record of records.filter((record) => isWithin(keyOfPageRecord(record), from, to))) {
        const key = nameOfPageRecord(record);
        const known = revisions.get(key);
        if (known === undefined) bytes += key.length + KEY_OVERHEAD_BYTES;
        revisions.set(key, Math.max(known ?? 0, revisionOfPageRecord(record)));
      }
      while (bytes > this.indexBytes && to - from > 1) halve();
    }
    return { revisions, to };
  }

  /** Yields the records of each file. */
  async *#read(sources: readonly Source[], validates: boolean): AsyncGenerator<Buffer[]> {
    const read = async ({ entry, folder, id, file }: Source): Promise<Buffer> => {
      try {
        const page = await readDataFile(folder, this.#secret && new Cipher(this.#secret, id), file);
        if (validates) for (const record of splitRecords(page)) validate(record, file);
        return page;
      } catch (error) {
        throw inPoint(entry, error instanceof DecodeError ? fileError(file, error.message) : error);
      }
    };
    for await (const page of readAhead(sources, read)) yield [...splitRecords(page)];
  }
}

/** Keys are divided by their own hash, because a hash tag can put any number of them into one slot. */
function isWithin(key: Buffer, from: number, to: number): boolean {
  const hash = to - from === HASHES ? 0 : crc32c(key);
  return hash >= from && hash < to;
}

function validate(record: Buffer, { shard }: DataFile): void {
  const { kind, key } = (kindOfPageRecord(record) === PageKind.KeyRemoved ? decodePageRecord : decodeStoredItem)(
    record,
  );
  if (kind === 'idempotency' || isReserved(key) !== (shard === 'leases'))
    throw new DecodeError('has a record of the wrong kind');
}
