/**
 * Has the kernel kill the workers when their supervisor dies. A worker that is stopped or hangs cannot end itself, and
 * would keep its ports and the lock of its log. Node.js has no API for PR_SET_PDEATHSIG, but `setpriv` of util-linux sets
 * it and then becomes the worker, under the same pid.
 */
import { spawnSync } from 'node:child_process';

export interface Launcher {
  readonly path: string;
  /** These precede the flags of Node.js. */
  readonly args: readonly string[];
}

/** Returns how to start Node.js so that it dies with this process, or null if the system has no working `setpriv`. */
export function launcherWithParentDeath(): Launcher | null {
  if (process.platform !== 'linux') return null;
  const launcher = { path: 'setpriv', args: ['--pdeathsig', 'KILL', process.execPath] };
  // The `setpriv` of BusyBox lacks the option, and a filter of system calls may end the program.
  return spawnSync(launcher.path, [...launcher.args, '--version'], { stdio: 'ignore' }).status === 0 ? launcher : null;
}
