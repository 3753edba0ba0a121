/** A backup target in memory. */
import type { Target } from '../../../../src/kv/tools/backup/archive/target.js';

export class MemoryTarget implements Target {
  readonly location = 'memory';
  readonly files = new Map<string, Buffer>();

  async put(name: string, bytes: Buffer): Promise<void> {
    this.files.set(name, bytes);
  }

  async get(name: string): Promise<Buffer | null> {
    return this.files.get(name) ?? null;
  }

  async remove(name: string): Promise<void> {
    this.files.delete(name);
  }
}
