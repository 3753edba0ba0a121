/** Reads the secret from which a backup's encryption key is derived. */
import { readFile } from 'node:fs/promises';
import { BackupError } from './target.ts';

const MIN_SECRET_BYTES = 32;

/** Ignores a final line break, which editors and secret stores add and drop. */
export async function readKeyFile(path: string): Promise<Buffer> {
  const text = await readFile(path, 'latin1').catch((error: Error) => {
    throw new BackupError(`cannot read the key file: ${error.message}`);
  });
  if (text.length < MIN_SECRET_BYTES) {
    const hint = "create one with 'head -c 32 /dev/urandom | base64'";
    throw new BackupError(`key file ${path} has fewer than ${MIN_SECRET_BYTES} bytes; ${hint}`);
  }
  return Buffer.from(text.replace(/\r?\n$/, ''), 'latin1');
}
