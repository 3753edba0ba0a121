/** Starts and stops the process of one node of a development cluster. */

import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, existsSync, openSync, statSync } from 'node:fs';
import { renamePathBlocking } from '../../../file-system.ts';
import { environmentName } from '../../config/config-settings.ts';
import { ALLOCATOR_VARIABLES, DEV_CHILD_VARIABLE } from '../node/runtime-flags.ts';
import type { NodeFiles } from './dev-directory.ts';

const MAX_LOG_BYTES = 16 * 1024 * 1024;

/** Removed from the child's environment, where they would override its configuration file. */
const PER_NODE_VARIABLES = [
  'id',
  'data_dir',
  'listen.http',
  'listen.peer',
  'advertise.http',
  'advertise.peer',
  'bootstrap.nodes',
  'bootstrap.shards',
  'bootstrap.replicas',
  'join',
  'workers',
].map(environmentName);

function childEnvironment(): NodeJS.ProcessEnv {
  const env: NodeJS.ProcessEnv = { ...ALLOCATOR_VARIABLES, ...process.env, [DEV_CHILD_VARIABLE]: '1' };
  for (const name of [...PER_NODE_VARIABLES, 'QUORATE_CONFIG']) delete env[name];
  return env;
}

/** @param program the executable and its leading arguments. `node --config FILE` is appended. */
export function spawnNode([command, ...args]: readonly string[], files: NodeFiles): ChildProcess {
  if (command === undefined) throw new Error('invariant: program is not empty');
  if (existsSync(files.log) && statSync(files.log).size > MAX_LOG_BYTES)
    renamePathBlocking(files.log, `${files.log}.1`);
  const log = openSync(files.log, 'a');
  // Detached, so that Ctrl-C reaches only the supervisor. The IPC channel lets the node detect the supervisor's exit,
  // even by SIGKILL.
  const child = spawn(command, [...args, 'node', '--config', files.config], {
    stdio: ['ignore', log, log, 'ipc'],
    detached: true,
    windowsHide: true,
    env: childEnvironment(),
  });
  closeSync(log);
  return child;
}

export function requestNodeStop(child: ChildProcess): void {
  // On Windows, every signal kills the process at once. A node also shuts down when its IPC channel closes.
  if (process.platform !== 'win32') child.kill('SIGTERM');
  else if (child.connected) child.disconnect();
}
