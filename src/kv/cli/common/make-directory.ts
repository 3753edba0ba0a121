/**
 * A directory with those above it, made one after the other. Node's own `recursive` tries for ever, and hears no signal, where
 * the one above is there and takes no directories, as `/proc`.
 */

import { existsSync, mkdirSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { CliError } from './errors.js';

export function makeDirectory(path: string): void {
  const directory = resolve(path);
  if (existsSync(directory)) return;
  makeDirectory(dirname(directory));
  try {
    mkdirSync(directory);
  } catch (error) {
    // Somebody else may have been faster.
    if (existsSync(directory)) return;
    throw new CliError(`cannot make the directory ${directory} (${(error as Error).message}); name another one`);
  }
}
