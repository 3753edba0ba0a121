/** Temporary directories that delete themselves. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';

/**
 * Creates an empty directory. By default, it is deleted after the current test and its `afterEach` hooks. Pass
 * `afterAll` for a directory that the tests of a file share.
 */
export function temporaryDirectory(deleteIn: (hook: () => void) => void = onTestFinished): string {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-test-'));
  deleteIn(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}
