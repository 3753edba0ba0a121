/** `backup list`, and what the commands that read a backup say about a folder of backups. */
import { cpSync, mkdirSync, rmSync, symlinkSync, truncateSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from 'vitest';
import { DirectoryTarget } from '../../../../src/kv/tools/backup/archive/directory-target.ts';
import { IS_WINDOWS, needsPosix } from '../../../support/platform.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { keyRecords, writeBackup } from '../../tools/backup/sample-backup.ts';
import { runAgainst, runInProcess } from '../fake-node.ts';

const SECRET = 's'.repeat(32);
let dir: string;
beforeEach(() => {
  dir = temporaryDirectory();
});

/** Returns the path of its first data file. Its manifest is dated 2020-01-01. */
async function backup(name: string, secret: string | null = null): Promise<string> {
  const target = new DirectoryTarget(join(dir, name));
  const { files } = await writeBackup(target, keyRecords(3), secret === null ? null : Buffer.from(secret));
  return join(dir, name, files[0]!.name);
}

const list = async (...args: string[]) =>
  JSON.parse((await runInProcess(['backup', 'list', ...args, '-o', 'json'])).out);

test('lists backups by time, marks those that cannot be restored, and ignores other folders', async () => {
  await backup('prod/20200101T000000Z');
  truncateSync(await backup('cut'), 5);
  rmSync(await backup('half-copied'));
  await backup('20210101T000000Z');
  rmSync(join(dir, '20210101T000000Z/manifest.json'));
  await backup('20220101T000000Z');
  truncateSync(join(dir, '20220101T000000Z/manifest.json'), 9);
  mkdirSync(join(dir, '20230101T000000Z'));
  mkdirSync(join(dir, 'website'));
  writeFileSync(join(dir, 'website/manifest.json'), '{}');
  // On Windows, creating a symbolic link needs a privilege.
  if (!IS_WINDOWS) symlinkSync(dir, join(dir, 'loop'));

  const { backups, newest } = await list(`${dir}/`);
  expect(backups).toMatchObject([
    { location: `${dir}/cut`, state: 'incomplete', problem: expect.stringContaining('.gz is truncated') },
    { location: `${dir}/half-copied`, complete: false, problem: expect.stringContaining('.gz is missing') },
    { location: `${dir}/prod/20200101T000000Z`, complete: true, keys: 3, cluster_id: 'source-cluster' },
    { created: '2021-01-01T00:00:00.000Z', state: 'incomplete', problem: 'manifest.json is missing', keys: null },
    { state: 'unreadable', problem: expect.stringContaining('not valid JSON') },
    { state: 'incomplete', stored_bytes: 0 },
  ]);
  expect(newest).toBe(`${dir}/prod/20200101T000000Z`);
  expect((await list(newest)).backups).toMatchObject([{ location: newest }]);
  const { exit, out } = await runInProcess(['backup', 'list', dir]);
  expect(exit).toBe(0);
  expect(out).toMatch(
    /^LOCATION .* STATE\n.*cut .* incomplete: .*\n.*\n.*Z +2020-01-01T00:00:00Z +3 .* no +complete\n/,
  );
});

test('lists encrypted backups without their key, and shows the contents of those that a key opens', async () => {
  await backup('20240101T000000Z', SECRET);
  await backup('other-key', 'o'.repeat(32));
  utimesSync(join(dir, 'other-key/manifest.json'), 4e9, 4e9);
  writeFileSync(join(dir, 'key'), SECRET);
  const locked = { complete: true, encrypted: true, keys: null };
  expect((await list(dir)).backups).toMatchObject([
    { ...locked, created: '2024-01-01T00:00:00.000Z' },
    { ...locked, created: new Date(4e12).toISOString() },
  ]);
  expect((await list(dir, '--key-file', join(dir, 'key'))).backups).toMatchObject([{ keys: 3 }, locked]);
});

test('warns if the key does not open every encrypted backup', async () => {
  writeFileSync(join(dir, 'key'), SECRET);
  const warnings = async (...flags: string[]) => (await runInProcess(['backup', 'list', dir, ...flags])).err;
  await backup('plain');
  await backup('this-key', SECRET);
  expect(await warnings('--key-file', join(dir, 'key'))).toBe('');
  await backup('other-key', 'o'.repeat(32));
  expect(await warnings('--key-file', join(dir, 'key'))).toContain('cannot decrypt 1 of 2 encrypted backups');
  expect(await warnings()).toBe('');
});

test('tells an empty directory from a missing one', async () => {
  expect(await list(dir)).toEqual({ backups: [], newest: null });
  const missing = await runInProcess(['backup', 'list', join(dir, 'x')]);
  expect(missing).toMatchObject({ exit: 1, err: expect.stringContaining('it does not exist') });
});

test('names the newest complete backup in a command with the same flags, and restores nothing', async (context) => {
  needsPosix(context, 'the quoting of a POSIX shell');
  await backup("ada's/20200101T000000Z");
  await backup("ada's/20200102T000000Z");
  mkdirSync(join(dir, "ada's/20200103T000000Z"));
  const parent = `${dir}/ada's`;
  const { exit, err, requests } = await runAgainst(() => null, ['restore', '--prefix', parent, parent]);
  expect({ exit, requests }).toEqual({ exit: 1, requests: [] });
  expect(err).toContain('holds 3 backups');
  expect(err).toContain('before 1 incomplete or unreadable one');
  const quoted = `'${dir}/ada'\\''s`;
  expect(err).toContain(`run: quorate restore --prefix ${quoted}' ${quoted}/20200102T000000Z' --endpoints http://`);
});

test('adds the key to the command for an encrypted backup', async () => {
  await backup('20240101T000000Z', SECRET);
  const { err } = await runInProcess(['backup', 'verify', dir]);
  const quote = IS_WINDOWS ? '"' : '';
  expect(err).toContain(`run: quorate backup verify ${quote}${dir}/20240101T000000Z${quote} --key-file KEY_FILE\n`);
});

test('says so if no backup below a location is complete', async () => {
  mkdirSync(join(dir, '20240101T000000Z'));
  const { exit, err } = await runInProcess(['restore', dir]);
  expect([exit, err]).toEqual([1, expect.stringContaining('holds no complete backup, only 1 incomplete')]);
});

test('shows the cluster of each backup, and suggests none, if several clusters share a folder', async () => {
  await backup('20200101T000000Z');
  cpSync(join(import.meta.dirname, '../../../fixtures/data-0.4.0/backup'), join(dir, 'copy'), { recursive: true });
  expect((await runInProcess(['backup', 'list', dir])).out).toMatch(/CLUSTER\n.* source-cluster\n/);
  expect((await runInProcess(['restore', dir])).err).toMatch(/of 2 clusters; choose one .*\n$/);
});

test('says that a continuous backup has lost its points, if only a base is left', async () => {
  await backup('bases/1-0123456789abcdef');
  expect((await runInProcess(['backup', 'list', dir])).err).toContain('points of this continuous backup are missing');
  expect((await runInProcess(['backup', 'verify', dir])).err).toContain('has lost its restore points');
});
