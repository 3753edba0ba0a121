/** `quorate tokens`. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { json, runAgainst } from '../fake-node.ts';

test('replaces an existing token file only with --overwrite', async () => {
  const directory = temporaryDirectory();
  const file = join(directory, 'web.token');
  writeFileSync(file, 'old\n');
  const args = ['tokens', 'create', 'web', '--roles', 'app', '--file', file];
  const respond = () => json(201, { id: 't1', token: 'new' });

  expect(await runAgainst(respond, args)).toMatchObject({ exit: 1, requests: [] });
  expect(readFileSync(file, 'utf8')).toBe('old\n');

  expect(await runAgainst(respond, [...args, '--overwrite'])).toMatchObject({ exit: 0 });
  expect(readFileSync(file, 'utf8')).toBe('new\n');
});
