/** `--token-file` takes the same files as a node. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { connectionOptions } from '../../../../src/kv/cli/args/connection.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

const root = temporaryDirectory(afterAll);

const file = join(root, 'root.token');
const HASH = `sha256:${'0'.repeat(64)}`;
const tokenIn = (path: string) =>
  connectionOptions({ endpoints: 'kv:1', ca: undefined, 'token-file': path }, {}).token as () => string;

it('uses the first token that the file has at the time', () => {
  writeFileSync(file, `# being rotated\r\n\r\n${HASH}\r\nold\r\nnew\r\n`);
  const token = tokenIn(file);
  expect(token()).toBe('old');
  writeFileSync(file, 'new');
  expect(token()).toBe('new');
});

it.each(['', HASH])('names a file without a token: "%s"', (text) => {
  writeFileSync(file, text);
  expect(() => tokenIn(file)).toThrow(`${file} has no token`);
});

it.each(['Authorization: Bearer secret', '“secret”'])('names a file that holds %s, without quoting it', (line) => {
  writeFileSync(file, `${line}\n`);
  expect(() => tokenIn(file)).toThrow(
    new Error(`${file} must have only the token on its line: one word of visible ASCII`),
  );
});

it('does not print a token that was given as the path', () => {
  expect(() => tokenIn(`qrt_${'a'.repeat(43)}`)).toThrow('cannot read the token file [token]: ENOENT');
});
