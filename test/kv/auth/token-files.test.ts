/** Loading and reloading token files. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { hashToken } from '../../../src/kv/auth/authenticator.ts';
import { loadAuthSettings } from '../../../src/kv/auth/token-files.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const [OLD, NEW] = ['old-secret-0123456789', 'new-secret-0123456789'];
const dir = temporaryDirectory(afterAll);
const file = join(dir, 'root.token');

function load(content: string | Buffer, rootTokenFile = file) {
  writeFileSync(file, content);
  const scheduler = new SimScheduler();
  const levels: string[] = [];
  const config = { rootTokenFile, monitorTokenFile: null, backupTokenFile: null, cacheMs: 0 };
  const { findLocal } = loadAuthSettings(config, new SimClock(scheduler), (level) => levels.push(level));
  const acceptedAfter = async (text: string) => {
    writeFileSync(file, text);
    await scheduler.runFor(3_000);
    return [OLD, NEW, `sha256:${hashToken(NEW)}`, ''].filter((token) => findLocal(hashToken(token))?.allows('admin'));
  };
  return { levels, acceptedAfter };
}

it('rotates with an overlap, keeps its tokens if the file is broken, and revokes them if it is empty', async () => {
  const { levels, acceptedAfter } = load(OLD);
  expect(await acceptedAfter(`# rotating\r\n${OLD}\r\nsha256:${hashToken(NEW)}\n`)).toEqual([OLD, NEW]);
  expect(await acceptedAfter(NEW)).toEqual([NEW]);
  expect(await acceptedAfter('short')).toEqual([NEW]);
  expect(await acceptedAfter('')).toEqual([]);
  expect(levels).toEqual(['info', 'info', 'error', 'info']);
});

it('accepts a byte order mark, and names the encoding as the fault of a UTF-16 file', () => {
  expect(load(`\ufeff${OLD}\r\n`).levels).toEqual([]);
  expect(() => load(Buffer.from(`\ufeff${OLD}`, 'utf16le'))).toThrow(`${file}: content: is not valid UTF-8`);
});

it.each(['hunter2', `sha256:${'0'.repeat(63)}`])('refuses to start with the line %s, without quoting it', (line) => {
  const rule = 'must be a token of at least 16 characters without spaces, or sha256:<hash>';
  expect(() => load(`\n${line}`)).toThrow(new Error(`auth.root_token_file: cannot use ${file}: line 2 ${rule}`));
});

it('refuses to start without the file', () => {
  expect(() => load(OLD, `qrt_${'a'.repeat(43)}`)).toThrow('auth.root_token_file: cannot use [token]: no such file');
});

it('lets the token of the backup file take backups and nothing else', () => {
  const config = { rootTokenFile: file, monitorTokenFile: null, backupTokenFile: join(dir, 'backup'), cacheMs: 0 };
  writeFileSync(file, OLD);
  writeFileSync(config.backupTokenFile, NEW);
  const principal = loadAuthSettings(config, new SimClock(new SimScheduler()), () => {}).findLocal(hashToken(NEW))!;
  expect((['keys', 'writes', 'monitor', 'backup', 'admin'] as const).filter(principal.allows)).toEqual(['backup']);
});
