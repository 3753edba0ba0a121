/** Writes files that hold keys or tokens. */
import { renameSync, rmSync, writeFileSync } from 'node:fs';

/** Replaces a file atomically. It has `mode` from the start, whatever the mode of the file that it replaces. */
export function writeSecretFile(file: string, content: string | Uint8Array, mode = 0o600): void {
  const temporary = `${file}.tmp`;
  rmSync(temporary, { force: true });
  writeFileSync(temporary, content, { mode, flag: 'wx', flush: true });
  renameSync(temporary, file);
}
