/** Lists and reads the repository's files. */
import { readdirSync, readFileSync } from 'node:fs';
import { join, sep } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');

/** Returns the text of a file, given its path from the repository's root. */
export const readRepositoryFile = (path: string): string => readFileSync(join(ROOT, path), 'utf8');

/** Returns the files and folders below `top`, as paths from the repository's root with slashes, also on Windows. */
export const pathsBelow = (top: string): string[] =>
  readdirSync(join(ROOT, top), { recursive: true }).map((name) => `${top}/${name}`.replaceAll(sep, '/'));
