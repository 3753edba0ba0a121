/** Fsyncs a file, or a directory, which makes the creation, renaming and removal of its files durable. */
import { open } from 'node:fs/promises';

export async function syncPath(path: string): Promise<void> {
  const file = await open(path, 'r');
  try {
    await file.sync();
  } finally {
    await file.close();
  }
}
