/** What a secret file may replace. */
import { mkdirSync, readdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { writeSecretFile } from '../../../src/kv/config/secret-file.js';
import { temporaryDirectory } from '../../support/temporary-directory.js';

it.each([
  ['a directory', (path: string) => mkdirSync(path)],
  ['a link such as /dev/stdout', (path: string) => symlinkSync('/dev/null', path)],
])('does not replace %s, and leaves no secret behind', (_, create) => {
  const root = temporaryDirectory();
  create(join(root, 'target'));
  expect(() => writeSecretFile(join(root, 'target'), 'secret')).toThrow('is not a regular file');
  expect(readdirSync(root)).toEqual(['target']);
});
