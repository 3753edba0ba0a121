/** Lists the repository's files. */
import { readdirSync } from 'node:fs';
import { join, sep } from 'node:path';

/** Returns the files and folders below `top`, as paths from the repository's root with slashes, also on Windows. */
export const pathsBelow = (top: string): string[] =>
  readdirSync(join(import.meta.dirname, '../..', top), { recursive: true }).map((name) =>
    `${top}/${name}`.replaceAll(sep, '/'),
  );
