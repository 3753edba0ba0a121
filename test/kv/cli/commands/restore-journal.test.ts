/** Where the journal of `restore --prefix` goes if the home directory is unusable. */
import { chmodSync, mkdirSync, readdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { openJournal } from '../../../../src/kv/cli/commands/backup/journal.ts';
import type { Restorable } from '../../../../src/kv/tools/backup/archive/backup-reader.ts';
import { needsPosix } from '../../../support/platform.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

const BACKUP = { manifest: { id: 'b1', created: '2027-01-01T00:00:00Z' } } as Restorable;
const open = () => openJournal(['cluster'], BACKUP, { at: undefined, again: false });
const REFUSAL = /cannot keep the restore's journal in .*quorate-restores.*XDG_STATE_HOME/;

let root: string;
const fallback = (): string => join(root, `quorate-restores-${process.getuid!()}`);

beforeEach((context) => {
  needsPosix(context, 'owners and modes of files');
  root = temporaryDirectory();
  writeFileSync(join(root, 'file'), '');
  vi.stubEnv('XDG_STATE_HOME', join(root, 'file'));
  vi.stubEnv('TMPDIR', root);
  onTestFinished(() => void vi.unstubAllEnvs());
});

it('creates a private directory, and uses it again', async () => {
  for (let run = 0; run < 2; run++) await (await open())[Symbol.asyncDispose]();
  expect([statSync(fallback()).mode & 0o777, readdirSync(fallback()).length]).toEqual([0o700, 1]);
});

it.each(['750', '705', '777'])('refuses a directory with the mode %s', async (mode) => {
  mkdirSync(fallback());
  chmodSync(fallback(), mode);
  await expect(open()).rejects.toThrow(REFUSAL);
  expect(readdirSync(fallback())).toEqual([]);
});

it('refuses a directory of another user', async () => {
  const uid = process.getuid!() + 1;
  const getuid = vi.spyOn(process as Required<NodeJS.Process>, 'getuid').mockReturnValue(uid);
  onTestFinished(() => getuid.mockRestore());
  mkdirSync(fallback(), { mode: 0o700 });
  await expect(open()).rejects.toThrow(REFUSAL);
});

it.each(['private', 'missing'])('refuses a link to a %s directory', async (name) => {
  mkdirSync(join(root, 'private'), { mode: 0o700 });
  symlinkSync(join(root, name), fallback());
  await expect(open()).rejects.toThrow(REFUSAL);
  expect(readdirSync(join(root, 'private'))).toEqual([]);
});
