/** Runs the shell commands of the backup unit and the production guide that choose among the folders of a backup target. */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, it } from 'vitest';
import { temporaryDirectory } from '../../support/temporary-directory.js';
import { ROOT } from '../support/project.js';

let target: string;
beforeEach(() => {
  target = temporaryDirectory();
});

const lineOf = (file: string, pattern: RegExp): string => readFileSync(join(ROOT, file), 'utf8').match(pattern)![0];
const addBackup = (name: string) =>
  cpSync(join(ROOT, 'test/fixtures/data-0.3.0/backup'), join(target, name), { recursive: true });

it('the backup unit deletes old backups, even incomplete ones, but no folder with other files', () => {
  for (const name of ['20200101T020000Z', '20200102T020000Z', 'before-upgrade']) addBackup(name);
  rmSync(join(target, '20200102T020000Z/manifest.json'));
  for (const name of ['20200103T020000Z', '20200104T020000Z']) mkdirSync(join(target, name));
  writeFileSync(join(target, '20200104T020000Z/postgres.dump'), '');
  for (const name of readdirSync(target)) utimesSync(join(target, name), 0, 0);
  addBackup('20200105T020000Z');

  const command = lineOf('deploy/quorate-backup.service', /(?<=^ExecStart=)sh .*/m).replaceAll('$$', '$');
  execFileSync('sh', ['-c', command], { env: { ...process.env, BACKUP_TARGET: target, BACKUP_KEEP_DAYS: '14' } });

  expect(readdirSync(target).sort()).toEqual(['20200104T020000Z', '20200105T020000Z', 'before-upgrade']);
});

it('the production guide restores the newest backup, not the folder that a failed one left', () => {
  for (const name of ['20200101T020000Z', '20200102T020000Z']) addBackup(name);
  mkdirSync(join(target, '20200103T020000Z'));

  const command = lineOf('docs/operators/production.md', /^backup=.*/m).replace('/var/backups/quorate', target);
  const chosen = execFileSync('bash', ['-eo', 'pipefail', '-c', `${command}; printf %s "$backup"`]);

  expect(String(chosen)).toBe(join(target, '20200102T020000Z'));
});
