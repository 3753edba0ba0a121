/** Writes a backup: the data files of each shard, then the manifest. Without a manifest, the files are no backup. */
import { promisify } from 'node:util';
import { constants, gzip, type ZlibOptions } from 'node:zlib';
import { Cipher, newBackupId, sha256 } from './cipher.ts';
import { type DataFile, encodeManifest, MANIFEST_FILE, type Manifest } from './manifest.ts';
import { BackupError, type Target } from './target.ts';

/** A file ends with the page that brings it to this size, before compression. */
const FILE_BYTES = 4 * 1024 * 1024;
const GZIP_OPTIONS = { level: constants.Z_BEST_SPEED, chunkSize: 1024 * 1024 };

export interface WriterOptions {
  readonly id?: string;
  readonly fileBytes?: number;
  /** Replaces the thread pool, which a simulation cannot schedule. */
  readonly gzip?: (plain: Buffer, options: ZlibOptions) => Buffer | Promise<Buffer>;
}

export class BackupWriter {
  readonly #options: Required<WriterOptions>;
  readonly #target: Target;
  readonly #cipher: Cipher | null;
  /** By file name. Includes the writes in flight and those that failed. */
  readonly #writes = new Map<string, Promise<DataFile>>();
  #aborted = false;

  constructor(target: Target, secret: Buffer | null, options: WriterOptions) {
    this.#options = { id: newBackupId(), fileBytes: FILE_BYTES, gzip: promisify(gzip), ...options };
    this.#target = target;
    this.#cipher = secret && new Cipher(secret, this.#options.id);
  }

  /** Rejects with `BackupError` if the target already holds a backup. A null `secret` turns encryption off. */
  static async open(target: Target, secret: Buffer | null, fileBytes = FILE_BYTES): Promise<BackupWriter> {
    await checkUnused(target);
    return new BackupWriter(target, secret, { fileBytes });
  }

  /** Stores a shard's pages (see `joinRecords`), buffering two files at most. Shards may be written concurrently. */
  async part(shard: string, pages: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<void> {
    let previous: Promise<DataFile> | undefined;
    let number = 0;
    for await (const plain of concatenated(pages, this.#options.fileBytes)) {
      await previous;
      if (this.#aborted) throw new BackupError('the backup was aborted');
      const name = `${this.#options.id}-${shard}-${String(++number).padStart(6, '0')}.gz${this.#cipher ? '.enc' : ''}`;
      previous = this.#write(name, shard, plain);
      // A failure is reported once the next file is ready.
      previous.catch(() => undefined);
      this.#writes.set(name, previous);
    }
    await previous;
  }

  async #write(name: string, shard: string, plain: Buffer): Promise<DataFile> {
    const compressed = await this.#options.gzip(plain, GZIP_OPTIONS);
    const stored = this.#cipher?.seal(name, compressed) ?? compressed;
    await this.#target.put(name, stored);
    return { name, shard, bytes: stored.length, sha256: sha256(stored) };
  }

  /** Completes the backup. Each shard's totals must be those of the records in its part. */
  async finish(contents: Omit<Manifest, 'id' | 'files'>): Promise<Manifest> {
    const manifest = { ...contents, id: this.#options.id, files: await this.files() };
    const encoded = encodeManifest(manifest, this.#cipher);
    await checkUnused(this.#target);
    await this.commit(MANIFEST_FILE, encoded);
    return manifest;
  }

  files(): Promise<DataFile[]> {
    return Promise.all(this.#writes.values());
  }

  /** Stores the file that lists the others. */
  commit(name: string, bytes: Buffer): Promise<void> {
    // A write that reports a failure may still store the file, so `abort` must now leave the others alone.
    this.#writes.clear();
    return this.#target.put(name, bytes);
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
