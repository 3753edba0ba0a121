/** Opens the file or pipe of an import, and checks it before anything is stored. */
import { fstatSync, read } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import { Readable } from 'node:stream';
import { promisify } from 'node:util';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import type { DestinationLimits } from '../../../tools/destination-limits.ts';
import { ExportTally } from '../../../tools/import/export-marks.ts';
import { type InputItem, readEtcd, readEtcdTtls, readJsonLines } from '../../../tools/import/import-formats.ts';
import { SkippedKeys } from '../../../tools/import/skipped-keys.ts';
import { reworded, UsageError } from '../../common/errors.ts';
import { SpooledList } from '../../common/long-lists.ts';

export interface InputFlags {
  readonly file: string | undefined;
  readonly format: string;
  readonly etcdLeases: string | undefined;
  readonly skipUnsupported: boolean;
  readonly partial: boolean;
}

/** One pass over the input. `skipped` is complete once `items` has ended. */
interface Reading {
  readonly items: AsyncIterable<InputItem>;
  readonly skipped: SkippedKeys;
}

async function openInput(file: string): Promise<Readable> {
  if (file === '-') return process.stdin;
  const handle = await open(file).catch((error: Error) => {
    throw new UsageError(error.message);
  });
  return handle.createReadStream();
}

/** Returns the descriptor that the process has inherited for the input, or undefined if `file` is an ordinary path. */
function inheritedFd(file: string): number | undefined {
  if (file === '-' || file === '/dev/stdin') return process.stdin.fd;
  return file.startsWith('/dev/fd/') ? Number(file.slice('/dev/fd/'.length)) : undefined;
}

const CHUNK_BYTES = 64 * 1024;

/**
 * Reads a file to its end. A `ReadStream` would close the descriptor if its reader stopped early.
 * @param start null for the file's current position
 */
async function* chunksOf(fd: number, start: number | null): AsyncGenerator<Buffer> {
  for (let offset = 0; ;) {
    const position = start === null ? null : start + offset;
    const { buffer, bytesRead } = await promisify(read)(fd, Buffer.allocUnsafe(CHUNK_BYTES), 0, CHUNK_BYTES, position);
    if (bytesRead === 0) return;
    offset += bytesRead;
    yield buffer.subarray(0, bytesRead);
  }
}

/**
 * Returns a function that reads the unread part of a regular file any number of times, as for `import < FILE`. Node.js
 * cannot ask for a file's position, so this reads to the end and counts back.
 */
async function rereaderOf(fd: number): Promise<() => Readable> {
  let unreadBytes = 0;
  for await (const chunk of chunksOf(fd, null)) unreadBytes += chunk.length;
  const start = fstatSync(fd).size - unreadBytes;
  return () => Readable.from(chunksOf(fd, start));
}

/** An item of an etcd dump, with its key and value in base64. */
type SpooledItem = [key: string, value: string, expiresInMs: number | null, position: string];

async function* unspooled(spool: SpooledList): AsyncGenerator<InputItem> {
  for await (const json of spool) {
    const [key, value, expiresInMs, position] = JSON.parse(json) as SpooledItem;
    yield {
      key: Buffer.from(key, 'base64'),
      value: Buffer.from(value, 'base64'),
      contentType: null,
      expiresInMs,
      position,
    };
  }
}

export class ImportInput {
  /** `-` for stdin. */
  readonly file: string;
  readonly #flags: InputFlags;
  readonly #ttls: ReadonlyMap<string, number> | undefined;
  #unread: Readable;

  private constructor(flags: InputFlags, bytes: Readable, ttls: ReadonlyMap<string, number> | undefined) {
    this.file = flags.file ?? '-';
    this.#flags = flags;
    this.#unread = bytes;
    this.#ttls = ttls;
  }

  /** @throws UsageError if a file cannot be opened */
  static async open(flags: InputFlags): Promise<ImportInput> {
    const ttls = flags.etcdLeases === undefined ? undefined : await readEtcdTtls(await openInput(flags.etcdLeases));
    return new ImportInput(flags, await openInput(flags.file ?? '-'), ttls);
  }

  /** Closes the file, which stays open if the import ends before it has been read. */
  close(): void {
    if (this.file !== '-') this.#unread.destroy();
  }

  /** @param valueBytes with `--skip-unsupported`, larger values are skipped */
  read(valueBytes: number, tally = new ExportTally()): Reading {
    const { format, skipUnsupported, partial } = this.#flags;
    const skipped = new SkippedKeys();
    function isSupported({ key, value, position }: InputItem): boolean {
      const isTooLong = key.length > MAX_KEY_BYTES;
      if (isTooLong && !skipUnsupported) throw new Error(`${position}: key: must be 1 to ${MAX_KEY_BYTES} bytes`);
      if (!skipUnsupported || (!isTooLong && value.length <= valueBytes)) return true;
      skipped.add(isTooLong ? 'key_too_long' : 'value_too_large', key);
      return false;
    }
    const items =
      format === 'etcd'
        ? readEtcd(this.#unread, skipped, this.#ttls, { partial, isSupported })
        : readJsonLines(this.#unread, skipped, { partial, isSupported, tally });
    return { items, skipped };
  }

  /**
   * Reads the input once without storing it, and returns a second pass. `keys` is null for JSON lines from a pipe, which
   * are not read in advance.
   * @throws if a key exceeds the limits, or if an export or a dump of etcd is malformed or incomplete
   */
  async check(limits: DestinationLimits): Promise<Reading & { readonly keys: number | null }> {
    const isDump = this.#flags.format === 'etcd';
    const reopen = await this.#prepareRereading();
    const tally = new ExportTally();
    const first = this.read(limits.valueBytes, tally);
    if (reopen === null && !isDump) return { ...first, keys: null };
    const spool = reopen === null ? new SpooledList() : null;
    let keys = 0;
    try {
      for await (const item of first.items) {
        keys++;
        limits.observe(item, item.position);
        spool?.add([
          item.key.toString('base64'),
          item.value.toString('base64'),
          item.expiresInMs,
          item.position,
        ] satisfies SpooledItem);
      }
    } catch (error) {
      // In other files than whole exports, the second pass reports a bad line, after it has stored the lines before it.
      const mustBeWhole = !this.#flags.partial && tally.end.lines > 0;
      if (isDump || mustBeWhole || keys === 0) throw reworded(error, (line) => `${line}; nothing was changed`);
    }
    limits.throwIfExceeded();
    if (spool !== null) return { items: unspooled(spool), skipped: first.skipped, keys };
    this.#unread = await reopen!();
    return { ...this.read(limits.valueBytes), keys };
  }

  /** Returns a function that opens the input for another pass, or null for a pipe, which can be read only once. */
  async #prepareRereading(): Promise<(() => Readable | Promise<Readable>) | null> {
    const { file } = this;
    const fd = inheritedFd(file);
    if (fd === undefined) return file !== '-' && (await stat(file)).isFile() ? () => openInput(file) : null;
    if (!fstatSync(fd).isFile()) return null;
    const reread = await rereaderOf(fd);
    this.close();
    this.#unread = reread();
    return reread;
  }
}
