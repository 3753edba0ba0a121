/** A data directory, or the directory of a key, can also hold files of its user. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { writeSecretFile } from '../../../src/kv/config/secret-file.ts';
import { DiskReserve } from '../../../src/kv/node/disk-reserve.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

it('releases only the files of the disk reserve', () => {
  const directory = temporaryDirectory();
  mkdirSync(join(directory, 'reserve'));
  for (const name of ['space', 'inode-3', 'notes.txt']) writeFileSync(join(directory, 'reserve', name), 'x');
  new DiskReserve(directory).release();
  expect(readdirSync(join(directory, 'reserve'))).toEqual(['notes.txt']);
});

it('keeps FILE.tmp when it writes a secret to FILE', () => {
  const file = join(temporaryDirectory(), 'shop.token');
  writeFileSync(`${file}.tmp`, 'mine');
  writeSecretFile(file, 'secret');
  expect(readFileSync(`${file}.tmp`, 'utf8')).toBe('mine');
});
