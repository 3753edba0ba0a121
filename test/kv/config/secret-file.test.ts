/** What a secret file may replace. */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { writeSecretFile } from '../../../src/kv/config/secret-file.js';

it.each([
  ['a directory', (path: string) => mkdirSync(path)],
  ['a link such as /dev/stdout', (path: string) => symlinkSync('/dev/null', path)],
])('does not replace %s, and leaves no secret behind', (_, create) => {
  const root = mkdtempSync(join(tmpdir(), 'quorate-secret-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  create(join(root, 'target'));
  expect(() => writeSecretFile(join(root, 'target'), 'secret')).toThrow('is not a regular file');
  expect(readdirSync(root)).toEqual(['target']);
});
