/**
 * Runs the harness again in private mount and network namespaces (root only), so that the kernel removes mounts and
 * bridges however the run ends.
 */
import { spawn } from 'node:child_process';
import { command, succeeds } from '../support/commands.ts';

/** Set in the isolated process, to its `Isolation`. */
const INSIDE = 'QUORATE_CHAOS_INSIDE';
const FLAGS = { mounts: ['--mount'], network: ['--mount', '--net'] } as const;

/** `network` includes `mounts`, and also needs the program `ip`. */
export type Isolation = keyof typeof FLAGS;

/** Returns the isolation of this process, or null if it has none. */
export function currentIsolation(): Isolation | null {
  const value = process.env[INSIDE];
  return process.channel !== undefined && (value === 'mounts' || value === 'network') ? value : null;
}

/** Returns the most isolation that this machine allows, or null. */
export function possibleIsolation(): Isolation | null {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return null;
  if (succeeds('unshare', ...FLAGS.network, 'ip', 'link')) return 'network';
  return succeeds('unshare', ...FLAGS.mounts, 'true') ? 'mounts' : null;
}

/**
 * Runs this command line in new namespaces. Resolves to its exit code, or to null if a signal has ended it.
 * @param signals each is forwarded as one SIGINT when it aborts
 */
export function runIsolated(isolation: Isolation, signals: readonly AbortSignal[]): Promise<number | null> {
  const program = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  const child = spawn('unshare', [...FLAGS[isolation], '--', ...program], {
    // In the terminal's process group, it would get each Ctrl-C twice.
    detached: true,
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    env: { ...process.env, [INSIDE]: isolation },
  });
  for (const signal of signals) signal.addEventListener('abort', () => child.kill('SIGINT'));
  return new Promise((resolve, reject) => child.once('error', reject).once('exit', resolve));
}

/** Call first in the isolated process. It exits if the process that started it is killed. */
export function enterIsolation(isolation: Isolation): void {
  process.once('disconnect', () => process.exit());
  // The listener would otherwise keep this process alive after a usage error.
  process.channel?.unref();
  if (isolation === 'network') command('ip', 'link', 'set', 'lo', 'up');
}
