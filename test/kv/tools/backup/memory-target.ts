/** A backup target in memory. */
import type { Folder, Storage } from '../../../../src/kv/tools/backup/archive/target.ts';

export class MemoryTarget implements Storage {
  readonly location = 'memory';
  readonly files = new Map<string, Buffer>();
  /** The time of every file. */
  modifiedMs = Number.POSITIVE_INFINITY;

  async put(name: string, bytes: Buffer): Promise<void> {
    this.files.set(name, bytes);
  }

  async get(name: string): Promise<Buffer | null> {
    return this.files.get(name) ?? null;
  }

  async list(path: string): Promise<Folder> {
    const below = [...this.files]
      .filter(([name]) => name.startsWith(path))
      .map(([name, { length }]) => ({ name: name.slice(path.length), bytes: length, modifiedMs: this.modifiedMs }));
    const folders = below.flatMap(({ name }) => (name.includes('/') ? name.split('/', 1) : []));
    return { folders: [...new Set(folders)], files: below.filter(({ name }) => !name.includes('/')) };
  }

  async remove(name: string): Promise<void> {
    this.files.delete(name);
  }
}
