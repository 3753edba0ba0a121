/**
 * Creates a directory and its parents. Node's `recursive` option loops forever, ignoring signals, under a parent such
 * as `/proc` that exists but accepts no subdirectories.
 */

import { existsSync, mkdirSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { CliError } from './errors.ts';

/** @param mode applies neither to the parents nor to a directory that exists */
export function makeDirectory(path: string, mode = 0o777): void {
  const directory = resolve(path);
  if (existsSync(directory)) return;
  makeDirectory(dirname(directory));
  try {
    mkdirSync(directory, mode);
  } catch (error) {
    // Another process may have created it.
    if (existsSync(directory)) return;
    throw new CliError(`cannot create directory ${directory}: ${(error as Error).message}`);
  }
}
