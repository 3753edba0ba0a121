/** Writes a backup: the data files of each shard, then the manifest. Without a manifest, the files are no backup. */
import { promisify } from 'node:util';
import { constants, gzip } from 'node:zlib';
import { Cipher, newBackupId, sha256 } from './cipher.js';
import { type DataFile, encodeManifest, MANIFEST_FILE, type Manifest } from './manifest.js';
import { BackupError, type Target } from './target.js';

/** A file ends with the page that brings it to this size, before compression. */
const FILE_BYTES = 4 * 1024 * 1024;
const GZIP_OPTIONS = { level: constants.Z_BEST_SPEED, chunkSize: 1024 * 1024 };

export class BackupWriter {
  readonly #id = newBackupId();
  readonly #target: Target;
  readonly #cipher: Cipher | null;
  readonly #fileBytes: number;
  /** By file name. Includes the writes in flight and those that failed. */
  readonly #writes = new Map<string, Promise<DataFile>>();
  #aborted = false;

  private constructor(target: Target, secret: Buffer | null, fileBytes: number) {
    this.#target = target;
    this.#cipher = secret && new Cipher(secret, this.#id);
    this.#fileBytes = fileBytes;
  }

  /** Rejects with `BackupError` if the target already holds a backup. A null `secret` turns encryption off. */
  static async open(target: Target, secret: Buffer | null, fileBytes = FILE_BYTES): Promise<BackupWriter> {
    await checkUnused(target);
    return new BackupWriter(target, secret, fileBytes);
  }

  /** Stores a shard's pages (see `joinRecords`), buffering two files at most. Shards may be written concurrently. */
  async part(shard: string, pages: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<void> {
    let previous: Promise<DataFile> | undefined;
    let number = 0;
    for await (const plain of concatenated(pages, this.#fileBytes)) {
      await previous;
      if (this.#aborted) throw new BackupError('the backup was aborted');
      const name = `${this.#id}-${shard}-${String(++number).padStart(6, '0')}.gz${this.#cipher ? '.enc' : ''}`;
      previous = this.#write(name, shard, plain);
      // A failure is reported once the next file is ready.
      previous.catch(() => undefined);
      this.#writes.set(name, previous);
    }
    await previous;
  }

  async #write(name: string, shard: string, plain: Buffer): Promise<DataFile> {
    const compressed = await promisify(gzip)(plain, GZIP_OPTIONS);
    const stored = this.#cipher?.seal(name, compressed) ?? compressed;
    await this.#target.put(name, stored);
    return { name, shard, bytes: stored.length, sha256: sha256(stored) };
  }

  /** Completes the backup. Each shard's totals must be those of the records in its part. */
  async finish(contents: Omit<Manifest, 'id' | 'files'>): Promise<Manifest> {
    const manifest = { ...contents, id: this.#id, files: await Promise.all(this.#writes.values()) };
    const encoded = encodeManifest(manifest, this.#cipher);
    await checkUnused(this.#target);
    // A write that reports a failure may still store the manifest, so `abort` must now leave the files alone.
    this.#writes.clear();
    await this.#target.put(MANIFEST_FILE, encoded);
    return manifest;
  }

  /** Deletes the files written so far. Never rejects: it stops at the first file that it cannot delete. */
  async abort(): Promise<void> {
    this.#aborted = true;
    await Promise.allSettled(this.#writes.values());
    try {
      for (const name of this.#writes.keys()) await this.#target.remove(name);
    } catch {
      // The caller reports the error that caused the abort.
    }
  }
}

async function checkUnused(target: Target): Promise<void> {
  if ((await target.get(MANIFEST_FILE)) === null) return;
  throw new BackupError(`${target.location} already holds a backup; choose another location`);
}

async function* concatenated(pages: AsyncIterable<Uint8Array> | Iterable<Uint8Array>, minBytes: number) {
  const pending: Uint8Array[] = [];
  let bytes = 0;
  for await (const page of pages) {
    pending.push(page);
    bytes += page.length;
    if (bytes < minBytes) continue;
    yield Buffer.concat(pending.splice(0));
    bytes = 0;
  }
  if (bytes > 0) yield Buffer.concat(pending);
}
