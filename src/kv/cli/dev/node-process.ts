/** Runs one node as a child process and restarts it with exponential backoff. */

import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, existsSync, openSync, statSync } from 'node:fs';
import { renamePathBlocking } from '../../../file-system.ts';
import { environmentName } from '../../config/config-settings.ts';
import { ALLOCATOR_VARIABLES, DEV_CHILD_VARIABLE } from '../node/runtime-flags.ts';
import type { NodeFiles } from './dev-directory.ts';

const BACKOFF_MS = { first: 500, max: 10_000 } as const;
/** Uptime after which the backoff and crash count reset. */
const STABLE_UPTIME_MS = 30_000;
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
].map(environmentName);

export interface NodeProcessOptions {
  readonly files: NodeFiles;
  /** Executable and leading arguments. `node --config FILE` is appended. */
  readonly program: readonly string[];
  readonly restart: boolean;
  readonly report: (line: string) => void;
  /** Called after each unexpected exit. */
  readonly onCrash: (node: NodeProcess) => void;
}

function childEnvironment(): NodeJS.ProcessEnv {
  const env: NodeJS.ProcessEnv = { ...ALLOCATOR_VARIABLES, ...process.env, [DEV_CHILD_VARIABLE]: '1' };
  for (const name of [...PER_NODE_VARIABLES, 'QUORATE_CONFIG']) delete env[name];
  return env;
}

export class NodeProcess {
  readonly #options: NodeProcessOptions;
  #child: ChildProcess | null = null;
  #timer: NodeJS.Timeout | null = null;
  #stopping = false;
  #backoffMs: number = BACKOFF_MS.first;
  #crashes = 0;
  #exited: Promise<void> = Promise.resolve();

  constructor(options: NodeProcessOptions) {
    this.#options = options;
  }

  get files(): NodeFiles {
    return this.#options.files;
  }

  get crashes(): number {
    return this.#crashes;
  }

  get running(): boolean {
    return this.#child !== null;
  }

  start(): void {
    const { files, program } = this.#options;
    const [command, ...args] = program;
    if (command === undefined) throw new Error('invariant: program is not empty');
    if (existsSync(files.log) && statSync(files.log).size > MAX_LOG_BYTES)
      renamePathBlocking(files.log, `${files.log}.1`);
    const log = openSync(files.log, 'a');
    const startedMs = performance.now();
    // Detached, so that Ctrl-C reaches only the supervisor. The IPC channel lets the node detect the supervisor's exit,
    // even by SIGKILL.
    const child = spawn(command, [...args, 'node', '--config', files.config], {
      stdio: ['ignore', log, log, 'ipc'],
      detached: true,
      windowsHide: true,
      env: childEnvironment(),
    });
    closeSync(log);
    this.#child = child;
    this.#exited = new Promise((resolve) => {
      const onExit = (cause: string) => {
        if (this.#child !== child) return;
        this.#child = null;
        resolve();
        this.#onExit(cause, performance.now() - startedMs);
      };
      child.once('error', (error) => onExit(error.message));
      child.once('exit', (code, signal) => onExit(signal ?? `exit code ${code}`));
    });
  }

  #onExit(cause: string, uptimeMs: number): void {
    if (this.#stopping) return;
    const { files, restart, report, onCrash } = this.#options;
    if (uptimeMs > STABLE_UPTIME_MS) {
      this.#backoffMs = BACKOFF_MS.first;
      this.#crashes = 0;
    }
    this.#crashes++;
    if (restart) {
      const delayMs = this.#backoffMs;
      this.#backoffMs = Math.min(BACKOFF_MS.max, delayMs * 2);
      report(`${files.id} exited (${cause}); restarting in ${delayMs / 1_000}s; log: ${files.log}`);
      this.#timer = setTimeout(() => this.start(), delayMs);
    } else {
      report(`${files.id} exited (${cause}); not restarting (--no-restart); log: ${files.log}`);
    }
    onCrash(this);
  }

  /** Requests a graceful shutdown, and kills the node after `graceMs`. */
  async stop(graceMs: number): Promise<void> {
    this.#stopping = true;
    if (this.#timer !== null) clearTimeout(this.#timer);
    const child = this.#child;
    if (child === null) return;
    // On Windows, every signal kills the process at once. A node also shuts down when its IPC channel closes.
    if (process.platform !== 'win32') child.kill('SIGTERM');
    else if (child.connected) child.disconnect();
    const killer = setTimeout(() => child.kill('SIGKILL'), graceMs);
    await this.#exited;
    clearTimeout(killer);
  }

  kill(): void {
    this.#stopping = true;
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#child?.kill('SIGKILL');
  }
}
