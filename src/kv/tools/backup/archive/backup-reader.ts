/** Reads and verifies a backup, one file at a time. Every method rejects with `BackupError`. */
import { gunzipSync } from 'node:zlib';
import { DecodeError } from '../../../../raft/byte-reader.js';
import { containsSlot } from '../../../../shardctrl/model/slot-ranges.js';
import { decodeStoredItem, RecordTally, shiftExpiry, splitRecords } from '../../../api/format/backup-page.js';
import { Cipher, sha256 } from './cipher.js';
import { type DataFile, decodeManifest, MANIFEST_FILE, type Manifest } from './manifest.js';
import { BackupError, type Target } from './target.js';

/** The limit is far above any file that a writer produces. It keeps a forged file from exhausting memory. */
const GUNZIP_OPTIONS = { maxOutputLength: 1024 * 1024 * 1024, chunkSize: 1024 * 1024 };

/** Receives the share of the files that have been processed, from 0 to 1. */
type ProgressListener = (share: number) => void;

export class BackupReader {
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
      throw new BackupError(`${target.location} holds no complete backup: ${MANIFEST_FILE} is missing`);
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
    const shards = new Map(this.manifest.shards.map((saved) => [saved.shard, { ...saved, tally: new RecordTally() }]));
    for (const file of this.#files(onProgress)) {
      const shard = shards.get(file.shard);
      try {
        for (const record of splitRecords(await this.#read(file))) {
          const item = decodeStoredItem(record);
          if (!shard || !containsSlot(shard.slots, item.slot)) throw new DecodeError('has a record of another shard');
          shard.tally.add(item);
        }
      } catch (error) {
        throw error instanceof DecodeError ? fileError(file, error.message) : error;
      }
    }
    for (const { shard, keys, bytes, digest, tally } of shards.values()) {
      const found = tally.totals();
      if (found.keys === keys && found.bytes === bytes && found.digest === digest) continue;
      throw new BackupError(`the records of ${shard} do not match the manifest (${found.keys} of ${keys} keys found)`);
    }
  }

  *#files(onProgress?: ProgressListener): Generator<DataFile> {
    const { files } = this.manifest;
    for (const [index, file] of files.entries()) {
      yield file;
      onProgress?.((index + 1) / files.length);
    }
  }

  async #read(file: DataFile): Promise<Buffer> {
    const stored = await this.#target.get(file.name);
    if (stored === null) throw fileError(file, 'is missing');
    if (stored.length < file.bytes) throw fileError(file, `is truncated: ${stored.length} of ${file.bytes} bytes`);
    if (sha256(stored) !== file.sha256) throw fileError(file, 'is corrupt: checksum mismatch');
    const compressed = this.#cipher === null ? stored : this.#cipher.open(file.name, stored);
    if (compressed === null) throw fileError(file, 'cannot be decrypted');
    try {
      return gunzipSync(compressed, GUNZIP_OPTIONS);
    } catch (error) {
      throw fileError(file, `cannot be decompressed: ${(error as Error).message}`);
    }
  }
}

const fileError = ({ name }: DataFile, problem: string) => new BackupError(`backup file ${name} ${problem}`);
