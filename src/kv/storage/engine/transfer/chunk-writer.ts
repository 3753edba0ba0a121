/** Writes the chunks of chunk-reader.ts to a new directory. They come from the network, so nothing in them is trusted. */
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import type { TableChecker } from './table-checker.ts';

const FILE_NAME = /^(\d{6,15}\.(ldb|log)|MANIFEST-\d{6,15}|CURRENT)$/;
/** CURRENT, a MANIFEST and the logs. Unlike tables, these can be empty, so the announced size does not limit them. */
const MAX_OTHER_FILES = 8;
/** Files are synced and checked while the next ones arrive. Beyond this many, the sender has to wait. */
const MAX_PENDING_FILES = 3;

interface ReceivedFile {
  readonly name: string;
  readonly handle: FileHandle;
  sizeBytes: number;
}

interface ChunkWriterOptions {
  readonly directory: string;
  readonly totalBytes: number;
  readonly checker: TableChecker;
  /** Called before each file. Rejects if `remainingBytes` do not fit on the disk. */
  readonly checkSpace: () => Promise<void>;
}

/** Calls must not overlap. After a rejection, only `close` may be called. */
export class ChunkWriter {
  remainingBytes: number;
  readonly #options: ChunkWriterOptions;
  readonly #pending: Promise<void>[] = [];
  #file: ReceivedFile | null = null;
  #otherFiles = 0;

  constructor(options: ChunkWriterOptions) {
    this.#options = options;
    this.remainingBytes = options.totalBytes;
  }

  /** Rejects with `LevelFileError` if an earlier table has failed its check. */
  async write(chunk: Buffer): Promise<void> {
    const name = chunk.toString('latin1', 1, 1 + chunk[0]!);
    const data = chunk.subarray(1 + chunk[0]!);
    if (data.length > this.remainingBytes) throw new Error('the files exceed their announced size');
    if (this.#file?.name !== name) await this.#beginFile(name);
    await this.#file!.handle.writeFile(data);
    this.#file!.sizeBytes += data.length;
    this.remainingBytes -= data.length;
  }

  async #beginFile(name: string): Promise<void> {
    if (!FILE_NAME.test(name)) throw new Error(`invalid file name ${JSON.stringify(name)}`);
    if (!name.endsWith('.ldb') && ++this.#otherFiles > MAX_OTHER_FILES) throw new Error('too many files');
    this.#endFile();
    if (this.#pending.length > MAX_PENDING_FILES) await this.#pending.shift();
    await this.#options.checkSpace();
    // A name that comes twice must not overwrite a table that has passed its check.
    this.#file = { name, handle: await open(join(this.#options.directory, name), 'wx'), sizeBytes: 0 };
  }

  #endFile(): void {
    if (this.#file === null) return;
    const done = this.#syncAndCheck(this.#file);
    // A later call reports the failure.
    done.catch(() => undefined);
    this.#pending.push(done);
    this.#file = null;
  }

  async #syncAndCheck({ name, handle, sizeBytes }: ReceivedFile): Promise<void> {
    const { directory, checker } = this.#options;
    await handle.datasync().finally(() => handle.close());
    if (name.endsWith('.ldb')) await checker.check({ path: join(directory, name), sizeBytes });
  }

  /** Resolves once all files are synced and all tables are checked. The caller syncs the directory. */
  async finish(): Promise<void> {
    if (this.remainingBytes > 0) throw new Error('the files are smaller than announced');
    this.#endFile();
    await Promise.all(this.#pending);
  }

  /** Resolves once no file is in use. Never rejects. */
  async close(): Promise<void> {
    await Promise.allSettled([...this.#pending, this.#file?.handle.close()]);
  }
}
