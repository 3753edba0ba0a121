/** Stores a backup in a local directory, readable only by its owner. */
import { existsSync } from 'node:fs';
import { mkdir, open, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { BackupError, type Target } from './target.js';

export class DirectoryTarget implements Target {
  readonly location: string;

  constructor(directory: string) {
    this.location = directory;
  }

  async put(name: string, bytes: Buffer): Promise<void> {
    const path = join(this.location, name);
    const temporary = `${path}.${process.pid}.tmp`;
    try {
      await createDurably(resolve(this.location));
      await writeFile(temporary, bytes, { mode: 0o600, flag: 'wx' });
      await sync(temporary);
      await rename(temporary, path);
      await sync(this.location);
    } catch (error) {
      await rm(temporary).catch(() => undefined);
      throw new BackupError(`cannot write ${path}: ${(error as Error).message}`);
    }
  }

  get(name: string): Promise<Buffer | null> {
    const path = join(this.location, name);
    return readFile(path).catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return null;
      throw new BackupError(`cannot read ${path}: ${error.message}`);
    });
  }

  remove(name: string): Promise<void> {
    return rm(join(this.location, name), { force: true });
  }
}

/** Creates a directory and its parents, and syncs the entry of each. */
async function createDurably(directory: string): Promise<void> {
  if (existsSync(directory)) return;
  await createDurably(dirname(directory));
  await mkdir(directory, { mode: 0o700 }).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'EEXIST') throw error;
  });
  await sync(dirname(directory));
}

async function sync(path: string): Promise<void> {
  const handle = await open(path, 'r');
  await handle.sync().finally(() => handle.close());
}
