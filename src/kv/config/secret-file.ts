/** Reads and writes files that hold keys or tokens. */
import { lstatSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { renamePathBlocking } from '../../file-system.ts';
import { withoutTokens } from '../api/auth/token.ts';
import { decodeUtf8 } from '../api/text/utf8.ts';
import { isWord } from '../api/text/word.ts';

/** Replaces a file atomically. It has `mode` from the start, whatever the mode of the file that it replaces. */
export function writeSecretFile(file: string, content: string | Uint8Array, mode = 0o600): void {
  // Renaming would replace a device or a link, such as /dev/stdout, instead of writing to it.
  if (lstatSync(file, { throwIfNoEntry: false })?.isFile() === false) throw new Error(`${file} is not a regular file`);
  // A plain `.tmp` could be a file of the user.
  const temporary = `${file}.quorate-tmp`;
  rmSync(temporary, { force: true });
  writeFileSync(temporary, content, { mode, flag: 'wx', flush: true });
  renamePathBlocking(temporary, file);
}

/** Reads a file that a client needs to connect. An error omits a token that was given in place of the path. */
export function readCredentialFile(what: string, file: string): string {
  const name = `the ${what} file ${withoutTokens(file)}`;
  let bytes: Buffer;
  try {
    bytes = readFileSync(file);
  } catch (error) {
    throw new Error(`cannot read ${name}: ${(error as NodeJS.ErrnoException).code}`);
  }
  return decodeUtf8(bytes, name);
}

/** Returns the first token, skipping the comments and hashes that a node's token file may have. */
export function readTokenFile(file: string): string {
  const lines = readCredentialFile('token', file).split('\n');
  const token = lines.map((line) => line.trim()).find((line) => !/^(?:$|#|sha256:)/.test(line));
  if (token === undefined) throw new Error(`${file} has no token; comments and hashes do not count`);
  if (!isWord(token)) throw new Error(`${file} must have only the token on its line: one word of visible ASCII`);
  return token;
}
