/** Reads and verifies a backup, a few files at a time. Every method rejects with `BackupError`. */
import { gunzipSync } from 'node:zlib';
import { DecodeError } from '../../../../raft/byte-reader.ts';
import { containsSlot } from '../../../../shardctrl/model/slot-ranges.ts';
import { decodeStoredItem, RecordTally, shiftExpiry, splitRecords } from '../../../api/format/backup-page.ts';
import { kindOfPageRecord, nameOfPageRecord, PageKind, rowOfPageRecord } from '../../../api/format/page-codec.ts';
import { decodeRecord } from '../../../api/format/record-codec.ts';
import type { StoredItem } from '../../../api/format/restorable.ts';
import { Cipher, sha256 } from './cipher.ts';
import { DuplicateKeys } from './duplicate-keys.ts';
import { LeasedRecords } from './leased-records.ts';
import { type DataFile, decodeManifest, MANIFEST_FILE, type Manifest } from './manifest.ts';
import { ALL_NAMES, isInRange, type NameRange } from './name-range.ts';
import { BackupError, MAX_FILE_BYTES, NoBackupError, readAhead, type Target } from './target.ts';

const MAX_GUNZIP_CHUNK_BYTES = 1024 * 1024;

/** Receives the share of the files that have been processed, from 0 to 1. */
export type ProgressListener = (share: number) => void;

/** A full backup or a restore point. */
export interface Restorable {
  readonly manifest: Pick<Manifest, 'id' | 'cluster_id' | 'ancestors' | 'created' | 'access' | 'settings'> & {
    readonly shards: readonly { readonly keys: number; readonly revision: number }[];
  };
  /** Known once the backup has been verified. */
  readonly leased: LeasedRecords;
  /** No value is larger. Known once the backup has been verified. */
  readonly largestValueBytes: number;
  /**
   * Yields groups of encoded records, with each key once. They expire at Unix times.
   * @param range selects keys, and leaves out the idempotency records
   */
  records(onProgress?: ProgressListener, range?: NameRange): AsyncIterable<Iterable<Buffer>>;
}

/** Returns the size of the value in a key's record, or `bytes` if that is more. */
export const largerValue = (bytes: number, record: Buffer): number =>
  record.length <= bytes ? bytes : Math.max(bytes, decodeRecord(rowOfPageRecord(record)).value.length);

export class BackupReader implements Restorable {
  readonly manifest: Manifest;
  readonly location: string;
  leased = new LeasedRecords();
  largestValueBytes = 0;
  /** The lowest and highest key of each verified file. A shard's keys are mostly sorted, so a range needs few files. */
  readonly #bounds = new Map<DataFile, { first: string; last: string }>();
  readonly #target: Target;
  readonly #cipher: Cipher | null;

  private constructor(target: Target, manifest: Manifest, secret: Buffer | null) {
    this.manifest = manifest;
    this.location = target.location;
    this.#target = target;
    this.#cipher = secret && new Cipher(secret, manifest.id);
  }

  /** Reads the manifest. `secret` must be null exactly if the backup is not encrypted. */
  static async open(target: Target, secret: Buffer | null): Promise<BackupReader> {
    const bytes = await target.get(MANIFEST_FILE);
    if (bytes === null)
      throw new NoBackupError(`${target.location} holds no complete backup: ${MANIFEST_FILE} is missing`);
    return new BackupReader(target, decodeManifest(bytes, secret), secret);
  }

  /** @param clock in which the records expire. The files have cluster time. */
  async *records(
    onProgress?: ProgressListener,
    range?: NameRange,
    clock: 'unix' | 'cluster' = 'unix',
  ): AsyncGenerator<Buffer[]> {
    const { created, shards, cluster_time_ms: clusterMs = Date.parse(created) } = this.manifest;
    const files = this.manifest.files.filter((file) => {
      const bounds = this.#bounds.get(file);
      return !range || !bounds || (bounds.first < range.end && bounds.last >= range.start);
    });
    const isSelected = (record: Buffer): boolean =>
      !range || (kindOfPageRecord(record) === PageKind.Key && isInRange(nameOfPageRecord(record), range));
    let done = 0;
    for await (const { file, page } of this.#read(files)) {
      // In backups of version 0.2.0, which have no cluster time, wrong clocks may have left a shard far ahead.
      const shardMs = shards.find(({ shard }) => shard === file.shard)?.clock_ms ?? 0;
      const shiftMs = clock === 'unix' ? Date.parse(created) - Math.max(clusterMs, shardMs) : 0;
      const records: Buffer[] = [];
      for (const record of splitRecords(page)) if (isSelected(record)) records.push(record);
      if (shiftMs !== 0) for (const record of records) shiftExpiry(decodeStoredItem(record), shiftMs);
      yield records;
      onProgress?.(++done / files.length);
    }
  }

  /** Checks every file, every record and each shard's totals. */
  async verify(onProgress?: ProgressListener): Promise<void> {
    const { shards, files } = this.manifest;
    const byShard = new Map(shards.map(({ shard }) => [shard, [] as DataFile[]]));
    for (const file of files) byShard.get(file.shard)!.push(file);
    this.leased = new LeasedRecords();
    let done = 0;
    const onFile = () => onProgress?.(++done / files.length);
    for (const saved of shards) await this.#verifyShard(saved, byShard.get(saved.shard)!, onFile);
  }

  async #verifyShard(saved: Manifest['shards'][number], files: readonly DataFile[], onFile: () => void): Promise<void> {
    const { shard, slots, keys, bytes, digest } = saved;
    const tally = new RecordTally();
    // With a key twice, the cluster would load fewer keys than announced, and stay closed.
    const duplicates = new DuplicateKeys();
    for await (const { file, page } of this.#read(files)) {
      const bounds = { first: ALL_NAMES.end, last: ALL_NAMES.start };
      eachItem(file, page, (item, record) => {
        if (!containsSlot(slots, item.slot)) throw new DecodeError('has a record of another shard');
        if (item.kind === 'key' && !duplicates.observe(item.key)) throw new DecodeError('has keys out of order');
        tally.add(item);
        if (item.kind !== 'key') return;
        this.leased.observe(record);
        this.largestValueBytes = largerValue(this.largestValueBytes, record);
        const name = nameOfPageRecord(record);
        if (name < bounds.first) bounds.first = name;
        if (name > bounds.last) bounds.last = name;
      });
      this.#bounds.set(file, bounds);
      onFile();
    }
    const found = tally.totals();
    if (found.keys !== keys || found.bytes !== bytes || found.digest !== digest) {
      throw new BackupError(`the records of ${shard} do not match the manifest (${found.keys} of ${keys} keys found)`);
    }
    for await (const { file, page } of this.#read(duplicates.needsSecondPass ? files : [])) {
      eachItem(file, page, ({ kind, key }) => {
        if (kind === 'key' && duplicates.isDuplicate(key)) throw new DecodeError('repeats a key');
      });
    }
  }

  async *#read(files: readonly DataFile[]) {
    const fetch = async (file: DataFile) => ({ file, stored: await readStoredFile(this.#target, file) });
    for await (const { file, stored } of readAhead(files, fetch, ({ bytes }) => bytes))
      yield { file, page: unpackDataFile(stored, this.#cipher, file) };
  }
}

function eachItem(file: DataFile, page: Buffer, visit: (item: StoredItem, record: Buffer) => void): void {
  try {
    for (const record of splitRecords(page)) visit(decodeStoredItem(record), record);
  } catch (error) {
    throw error instanceof DecodeError ? fileError(file, error.message) : error;
  }
}

/** Reads a file, and checks its size and checksum. */
export async function readStoredFile(target: Target, file: DataFile): Promise<Buffer> {
  const stored = await target.get(file.name);
  if (stored === null) throw fileError(file, 'is missing');
  if (stored.length < file.bytes) throw fileError(file, `is truncated: ${stored.length} of ${file.bytes} bytes`);
  if (stored.length > file.bytes || sha256(stored) !== file.sha256)
    throw fileError(file, 'is corrupt: checksum mismatch');
  return stored;
}

/** Decrypts and decompresses a file. */
export function unpackDataFile(stored: Buffer, cipher: Cipher | null, file: DataFile): Buffer {
  const compressed = cipher === null ? stored : cipher.open(file.name, stored);
  if (compressed === null) throw fileError(file, 'cannot be decrypted');
  try {
    // zlib allocates a whole chunk for each file, and most files of restore points are tiny.
    const chunkSize = Math.min(MAX_GUNZIP_CHUNK_BYTES, 1024 + 4 * compressed.length);
    return gunzipSync(compressed, { maxOutputLength: MAX_FILE_BYTES, chunkSize });
  } catch (error) {
    throw fileError(file, `cannot be decompressed: ${(error as Error).message}`);
  }
}

export const fileError = ({ name }: DataFile, problem: string) => new BackupError(`backup file ${name} ${problem}`);
