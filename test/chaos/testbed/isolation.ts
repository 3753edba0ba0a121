/**
 * Re-executes the harness in private network and mount namespaces (root only), so that the kernel removes bridges and
 * mounts however the run ends.
 */
import { spawn } from 'node:child_process';
import { command, succeeds } from '../network/commands.js';

/** Set in the re-executed process. */
const INSIDE = 'QUORATE_CHAOS_INSIDE';
const FLAGS = ['--net', '--mount', '--propagation', 'private'];

export const isIsolated = (): boolean => process.env[INSIDE] === '1';

export function canIsolate(): boolean {
  return process.platform === 'linux' && process.getuid?.() === 0 && succeeds('unshare', ...FLAGS, 'ip', 'link');
}

/** Reruns this command in new namespaces and returns its exit code. */
export function runIsolated(): Promise<number> {
  const program = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  const child = spawn('unshare', [...FLAGS, '--', ...program], {
    stdio: ['inherit', 'inherit', 'inherit', 'ipc'],
    env: { ...process.env, [INSIDE]: '1' },
  });
  // The terminal sends SIGINT to the whole process group; SIGTERM needs forwarding.
  process.on('SIGINT', () => undefined);
  process.on('SIGTERM', () => child.kill('SIGTERM'));
  return new Promise((resolve, reject) => {
    child.once('error', reject);
    child.once('exit', (code) => resolve(code ?? 4));
  });
}

/** Call first in the new namespace. */
export function enableLoopback(): void {
  command('ip', 'link', 'set', 'lo', 'up');
}
