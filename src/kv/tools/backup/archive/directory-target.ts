/** Stores a backup in a local directory, readable only by its owner. */
import { randomInt } from 'node:crypto';
import { constants, existsSync, lstatSync } from 'node:fs';
import { mkdir, open, readdir, rm, rmdir } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { renamePath, syncDirectory } from '../../../../file-system.ts';
import { type Folder, MAX_FILE_BYTES, type Storage, StorageError } from './target.ts';

export class DirectoryTarget implements Storage {
  readonly location: string;

  constructor(directory: string) {
    this.location = directory;
  }

  async put(name: string, bytes: Buffer, { isPublic = false } = {}): Promise<void> {
    const path = join(this.location, name);
    // A process ID would not be unique: it is 1 in every container. Pruning recognizes leftovers by the digits.
    const temporary = `${path}.${randomInt(2 ** 32)}.tmp`;
    try {
      await createDurably(resolve(dirname(path)));
      const handle = await open(temporary, 'wx', 0o600);
      try {
        // Some network file systems have no modes, and reject this.
        if (isPublic) await handle.chmod(0o644).catch(() => undefined);
        await handle.writeFile(bytes);
        await handle.sync();
      } finally {
        await handle.close();
      }
      await renamePath(temporary, path);
      await syncDirectory(dirname(path));
    } catch (error) {
      await rm(temporary).catch(() => undefined);
      throw new StorageError(`cannot write ${path}: ${(error as Error).message}`);
    }
  }

  get(name: string): Promise<Buffer | null> {
    const path = join(this.location, name);
    return readRegularFile(path).catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return null;
      throw new StorageError(
        `cannot read ${path}: ${error.code === 'ELOOP' ? 'it is a symbolic link' : error.message}`,
      );
    });
  }

  async list(path: string): Promise<Folder> {
    const directory = join(this.location, path);
    try {
      const entries = await readdir(directory, { withFileTypes: true });
      const files: Folder['files'][number][] = [];
      for (const { name } of entries.filter((entry) => entry.isFile())) {
        // A backup in progress renames its temporary files.
        const stats = lstatSync(join(directory, name), { throwIfNoEntry: false });
        if (stats !== undefined) files.push({ name, bytes: stats.size, modifiedMs: stats.mtimeMs });
      }
      return { folders: entries.filter((entry) => entry.isDirectory()).map(({ name }) => name), files };
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === 'ENOENT' && path !== '') return { folders: [], files: [] };
      throw new StorageError(`cannot list ${directory}: ${code === 'ENOENT' ? 'it does not exist' : message}`);
    }
  }

  async remove(name: string): Promise<void> {
    const path = join(this.location, name);
    await rm(path, { force: true }).catch((error: Error) => {
      throw new StorageError(`cannot delete ${path}: ${error.message}`);
    });
    // As in S3, a folder disappears with its last file.
    if (name.includes('/')) await rmdir(dirname(path)).catch(() => undefined);
  }
}

/** A forged backup may have a link to any file of this host, a device without an end, or a FIFO that blocks `open`. */
async function readRegularFile(path: string): Promise<Buffer> {
  // Windows has no O_NOFOLLOW.
  if (process.platform === 'win32' && lstatSync(path).isSymbolicLink()) throw new Error('it is a symbolic link');
  await using handle = await open(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  const stats = await handle.stat();
  if (!stats.isFile()) throw new Error('it is not a regular file');
  if (stats.size > MAX_FILE_BYTES) throw new Error(`it is larger than ${MAX_FILE_BYTES} bytes`);
  return await handle.readFile();
}

/** Creates a directory and its parents, and syncs the entry of each. */
async function createDurably(directory: string): Promise<void> {
  if (existsSync(directory)) return;
  await createDurably(dirname(directory));
  await mkdir(directory, { mode: 0o700 }).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'EEXIST') throw error;
  });
  await syncDirectory(dirname(directory));
}
