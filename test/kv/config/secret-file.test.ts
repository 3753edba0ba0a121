/** What a secret file may replace. */
import { mkdirSync, readdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { writeSecretFile } from '../../../src/kv/config/secret-file.ts';
import { needsPosix } from '../../support/platform.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

it.for([
  ['a directory', (path: string) => mkdirSync(path)],
  ['a link such as /dev/stdout', (path: string) => symlinkSync('/dev/null', path)],
] as const)('does not replace %s, and leaves no secret behind', ([what, create], context) => {
  if (what.includes('link')) needsPosix(context, 'symbolic links');
  const root = temporaryDirectory();
  create(join(root, 'target'));
  expect(() => writeSecretFile(join(root, 'target'), 'secret')).toThrow('is not a regular file');
  expect(readdirSync(root)).toEqual(['target']);
});
