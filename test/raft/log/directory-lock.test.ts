/** The error for a log that another process holds. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { expect, it, onTestFinished } from 'vitest';
import { lockDirectory } from '../../../src/raft/log/directory-lock.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const MODULE = new URL('../../../src/raft/log/directory-lock.ts', import.meta.url);

it.runIf(process.platform === 'linux')('names the process that holds the lock', async () => {
  const directory = temporaryDirectory();
  const script = `
    const { lockDirectory } = await import('${MODULE}');
    globalThis.lock = await lockDirectory(process.argv[1]);
    console.log('locked');
    process.stdin.resume();`;
  const holder = spawn(process.execPath, ['--input-type=module', '-e', script, directory]);
  onTestFinished(() => void holder.kill());
  await once(holder.stdout, 'data');
  await expect(lockDirectory(directory)).rejects.toThrow(`is in use by another process (pid ${holder.pid})`);
});
