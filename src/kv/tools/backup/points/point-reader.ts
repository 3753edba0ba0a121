/** Reads the state at a restore point: its base, overlaid with the changes since. Rejects with `BackupError`. */
import { decodeStoredItem, shiftExpiry } from '../../../api/format/backup-page.ts';
import { kindOfPageRecord, PageKind } from '../../../api/format/page-codec.ts';
import { BackupReader, largerValue, type ProgressListener, type Restorable } from '../archive/backup-reader.ts';
import { LeasedRecords } from '../archive/leased-records.ts';
import { isDamage, KeyError, MANIFEST_FILE } from '../archive/manifest.ts';
import { ALL_NAMES, type NameRange, USERS_KEYS } from '../archive/name-range.ts';
import { BackupError, folderOf, readAhead, type Target } from '../archive/target.ts';
import type { Entry } from './catalog.ts';
import { ChangeFiles, INDEX_BYTES, inPoint } from './change-files.ts';
import { readPoint, type StoredPoint } from './point-file.ts';

export class PointReader implements Restorable {
  manifest: Restorable['manifest'];
  point: StoredPoint;
  leased = new LeasedRecords();
  largestValueBytes = 0;
  indexBytes = INDEX_BYTES;
  readonly #base: BackupReader;
  /** The changes of all points, and the leases of the last point. */
  readonly #changes: ChangeFiles;
  /** Each point stores all leases, so those of the earlier points are needed only to verify the chain. */
  readonly #oldLeases: ChangeFiles;

  private constructor(storage: Target, base: BackupReader, point: StoredPoint, secret: Buffer | null) {
    this.manifest = base.manifest;
    this.point = point;
    this.#base = base;
    this.#changes = new ChangeFiles(storage, secret);
    this.#oldLeases = new ChangeFiles(storage, secret, 0);
  }

  /** Reads the points from the base up to `last`, which must be restorable, and checks that each follows the other. */
  static async open(
    storage: Target,
    last: Entry,
    secret: Buffer | null,
    onProgress?: ProgressListener,
  ): Promise<PointReader> {
    const entries = [last];
    while (entries.at(-1)!.previous !== null) entries.push(entries.at(-1)!.previous!);
    const read = (entry: Entry) =>
      readPoint(storage, entry.name, secret).then(
        (point) => ({ entry, point }),
        (error: unknown) => Promise.reject(inPoint(entry, error)),
      );
    const { point } = await read(entries.pop()!);
    const folder = folderOf(storage, last.chain.base!.path);
    const foreign = new BackupError(`${folder.location}/${MANIFEST_FILE} belongs to another backup`);
    // The key has opened the point, so it is the right one.
    const base = await BackupReader.open(folder, secret).catch((error) =>
      Promise.reject(error instanceof KeyError ? foreign : error),
    );
    if (base.manifest.id !== point.id || base.manifest.created !== point.created) throw foreign;
    const reader = new PointReader(storage, base, point, secret);
    let done = 0;
    for await (const next of readAhead(entries.reverse(), read)) {
      reader.#append(next.entry, next.point, next.entry === last);
      onProgress?.(++done / entries.length);
    }
    return reader;
  }

  #append(entry: Entry, point: StoredPoint, isLast: boolean): void {
    const { id, cluster_id, created, access = this.manifest.access, settings = this.manifest.settings } = point;
    if (point.previous?.sha256 !== this.point.sha256)
      throw inPoint(entry.previous!, new BackupError(`${this.point.name} is not the file that ${point.name} follows`));
    this.#changes.add(entry, point, 'changes');
    (isLast ? this.#changes : this.#oldLeases).add(entry, point, 'leases');
    this.point = point;
    this.manifest = {
      ...this.#base.manifest,
      id,
      cluster_id,
      created,
      access,
      ...(settings && { settings }),
      shards: [point],
    };
  }

  /**
   * Checks every file and record that the point needs, and that they yield as many keys as the cluster had.
   * @param isWholeChain also checks the files that only the earlier points need
   */
  async verify(onProgress?: ProgressListener, isWholeChain = false): Promise<void> {
    await this.#base
      .verify((share) => onProgress?.(share / 4))
      .catch((error: unknown) => {
        throw isDamage(error) ? new BackupError(`${error.message} (in ${this.#base.location})`) : error;
      });
    this.leased = this.#base.leased;
    this.largestValueBytes = this.#base.largestValueBytes;
    if (this.point.id === this.#base.manifest.id) return;
    if (isWholeChain) await this.#oldLeases.verify();
    this.leased = new LeasedRecords();
    let keys = 0;
    for await (const records of this.#merged((share) => onProgress?.((1 + 3 * share) / 4))) {
      for (const record of records) {
        this.leased.observe(record);
        this.largestValueBytes = largerValue(this.largestValueBytes, record);
      }
      keys += records.length;
    }
    if (keys !== this.point.keys)
      throw new BackupError(`the changes up to ${this.point.name} yield ${keys} keys instead of ${this.point.keys}`);
  }

  async *records(onProgress?: ProgressListener, range?: NameRange): AsyncGenerator<Iterable<Buffer>> {
    if (this.point.id === this.#base.manifest.id) return yield* this.#base.records(onProgress, range);
    const shiftMs = Date.parse(this.point.created) - this.point.cluster_time_ms;
    for await (const records of this.#merged(onProgress, range)) {
      if (shiftMs !== 0) for (const record of records) shiftExpiry(decodeStoredItem(record), shiftMs);
      yield records;
    }
  }

  /** Yields the current record of each key. Omits the base's leases and idempotency records, which are outdated. */
  async *#merged(onProgress?: ProgressListener, range?: NameRange): AsyncGenerator<Buffer[]> {
    const base = (report: ProgressListener) => this.#base.records(report, range ?? USERS_KEYS, 'cluster');
    const options = { base, indexBytes: this.indexBytes, onProgress };
    for await (const records of this.#changes.latest(range ?? ALL_NAMES, options))
      yield records.filter((record) => kindOfPageRecord(record) === PageKind.Key);
  }
}
