/** Reads and verifies a backup, one file at a time. Every method rejects with `BackupError`. */
import { gunzipSync } from 'node:zlib';
import { DecodeError } from '../../../../raft/byte-reader.js';
import { containsSlot } from '../../../../shardctrl/model/slot-ranges.js';
import { decodeStoredItem, RecordTally, shiftExpiry, splitRecords } from '../../../api/format/backup-page.js';
import type { StoredItem } from '../../../api/format/restorable.js';
import { Cipher, sha256 } from './cipher.js';
import { DuplicateKeys } from './duplicate-keys.js';
import { type DataFile, decodeManifest, MANIFEST_FILE, type Manifest } from './manifest.js';
import { BackupError, MAX_FILE_BYTES, NoBackupError, type Target } from './target.js';

const GUNZIP_OPTIONS = { maxOutputLength: MAX_FILE_BYTES, chunkSize: 1024 * 1024 };

/** Receives the share of the files that have been processed, from 0 to 1. */
export type ProgressListener = (share: number) => void;

/** A full backup or a restore point. */
export interface Restorable {
  readonly manifest: Pick<Manifest, 'id' | 'created' | 'access'> & {
    readonly shards: readonly { readonly keys: number; readonly revision: number }[];
  };
  /** Yields groups of encoded records, with each key once. They expire at Unix times. */
  records(onProgress?: ProgressListener): AsyncIterable<Iterable<Buffer>>;
}

export class BackupReader implements Restorable {
  readonly manifest: Manifest;
  readonly #target: Target;
  readonly #cipher: Cipher | null;

  private constructor(target: Target, manifest: Manifest, secret: Buffer | null) {
    this.manifest = manifest;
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

  /** Yields the encoded records of each file, after checking the file's checksum. They expire at Unix times. */
  async *records(onProgress?: ProgressListener): AsyncGenerator<Iterable<Buffer>> {
    const { created, shards, cluster_time_ms: clusterMs = Date.parse(created) } = this.manifest;
    for (const file of this.#files(onProgress)) {
      // In backups of version 0.2.0, which have no cluster time, wrong clocks may have left a shard far ahead.
      const shardMs = shards.find(({ shard }) => shard === file.shard)?.clock_ms ?? 0;
      const shiftMs = Date.parse(created) - Math.max(clusterMs, shardMs);
      const page = await this.#read(file);
      if (shiftMs !== 0) for (const record of splitRecords(page)) shiftExpiry(decodeStoredItem(record), shiftMs);
      yield splitRecords(page);
    }
  }

  /** Checks every file, every record and each shard's totals. */
  async verify(onProgress?: ProgressListener): Promise<void> {
    const { shards, files } = this.manifest;
    const byShard = new Map(shards.map(({ shard }) => [shard, [] as DataFile[]]));
    for (const file of files) byShard.get(file.shard)!.push(file);
    let done = 0;
    const onFile = () => onProgress?.(++done / files.length);
    for (const saved of shards) await this.#verifyShard(saved, byShard.get(saved.shard)!, onFile);
  }

  async #verifyShard(saved: Manifest['shards'][number], files: readonly DataFile[], onFile: () => void): Promise<void> {
    const { shard, slots, keys, bytes, digest } = saved;
    const tally = new RecordTally();
    // With a key twice, the cluster would load fewer keys than announced, and stay closed.
    const duplicates = new DuplicateKeys();
    for (const file of files) {
      await this.#eachItem(file, (item) => {
        if (!containsSlot(slots, item.slot)) throw new DecodeError('has a record of another shard');
        if (item.kind === 'key' && !duplicates.observe(item.key)) throw new DecodeError('has keys out of order');
        tally.add(item);
      });
      onFile();
    }
    const found = tally.totals();
    if (found.keys !== keys || found.bytes !== bytes || found.digest !== digest) {
      throw new BackupError(`the records of ${shard} do not match the manifest (${found.keys} of ${keys} keys found)`);
    }
    for (const file of duplicates.needsSecondPass ? files : []) {
      await this.#eachItem(file, ({ kind, key }) => {
        if (kind === 'key' && duplicates.isDuplicate(key)) throw new DecodeError('repeats a key');
      });
    }
  }

  async #eachItem(file: DataFile, visit: (item: StoredItem) => void): Promise<void> {
    try {
      for (const record of splitRecords(await this.#read(file))) visit(decodeStoredItem(record));
    } catch (error) {
      throw error instanceof DecodeError ? fileError(file, error.message) : error;
    }
  }

  *#files(onProgress?: ProgressListener): Generator<DataFile> {
    const { files } = this.manifest;
    for (const [index, file] of files.entries()) {
      yield file;
      onProgress?.((index + 1) / files.length);
    }
  }

  #read(file: DataFile): Promise<Buffer> {
    return readDataFile(this.#target, this.#cipher, file);
  }
}

/** Reads a file as it is stored, and checks its size and checksum. */
export async function readStoredFile(target: Target, file: DataFile): Promise<Buffer> {
  const stored = await target.get(file.name);
  if (stored === null) throw fileError(file, 'is missing');
  if (stored.length < file.bytes) throw fileError(file, `is truncated: ${stored.length} of ${file.bytes} bytes`);
  if (stored.length > file.bytes || sha256(stored) !== file.sha256)
    throw fileError(file, 'is corrupt: checksum mismatch');
  return stored;
}

/** Reads, checks, decrypts and decompresses a file. */
export async function readDataFile(target: Target, cipher: Cipher | null, file: DataFile): Promise<Buffer> {
  const stored = await readStoredFile(target, file);
  const compressed = cipher === null ? stored : cipher.open(file.name, stored);
  if (compressed === null) throw fileError(file, 'cannot be decrypted');
  try {
    return gunzipSync(compressed, GUNZIP_OPTIONS);
  } catch (error) {
    throw fileError(file, `cannot be decompressed: ${(error as Error).message}`);
  }
}

export const fileError = ({ name }: DataFile, problem: string) => new BackupError(`backup file ${name} ${problem}`);
