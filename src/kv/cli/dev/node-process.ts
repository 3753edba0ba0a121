/**
 * One node's process under `dev`: started, started again with growing pauses when it dies, stopped in the end.
 */

import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, existsSync, openSync, renameSync, statSync } from 'node:fs';
import { environmentName } from '../../config/config-settings.js';
import { DEV_CHILD_VARIABLE, NODE_ENVIRONMENT } from '../node/runtime-flags.js';
import type { NodeFiles } from './dev-directory.js';

const BACKOFF_MS = { first: 500, max: 10_000 } as const;
/** A node that has run so long starts afresh with the shortest pause. */
const STABLE_UPTIME_MS = 30_000;
const LOG_BYTES_MAX = 16 * 1024 * 1024;

/** What makes one node differ from the next: taken from its own file, never from the environment of all. */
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
  /** Program and first arguments; `node --config FILE` follows. */
  readonly program: readonly string[];
  readonly restart: boolean;
  readonly report: (line: string) => void;
  /** Called after each death that was not asked for. */
  readonly onCrash: (node: NodeProcess) => void;
}

function childEnvironment(): NodeJS.ProcessEnv {
  const env: NodeJS.ProcessEnv = { ...NODE_ENVIRONMENT, ...process.env, [DEV_CHILD_VARIABLE]: '1' };
  for (const name of [...PER_NODE_VARIABLES, 'QUORATE_CONFIG']) delete env[name];
  return env;
}

export class NodeProcess {
  readonly #options: NodeProcessOptions;
  #child: ChildProcess | null = null;
  #timer: NodeJS.Timeout | null = null;
  #stopping = false;
  #backoffMs: number = BACKOFF_MS.first;
  /** Deaths since it last ran steadily. */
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
    if (command === undefined) throw new Error('invariant: a program has a name');
    if (existsSync(files.log) && statSync(files.log).size > LOG_BYTES_MAX) renameSync(files.log, `${files.log}.1`);
    const log = openSync(files.log, 'a');
    const startedMs = performance.now();
    // A session of its own: Ctrl-C reaches `dev` alone, which then stops its nodes in order. The channel tells a node when
    // `dev` has ended, however that came about.
    const child = spawn(command, [...args, 'node', '--config', files.config], {
      stdio: ['ignore', log, log, 'ipc'],
      detached: true,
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
      report(`${files.id} died (${cause}); starting it again in ${delayMs / 1_000} s; its log: ${files.log}`);
      this.#timer = setTimeout(() => this.start(), delayMs);
    } else {
      report(`${files.id} died (${cause}) and stays dead (--no-restart); its log: ${files.log}`);
    }
    onCrash(this);
  }

  /** SIGTERM, and SIGKILL to whoever has not ended after `grace_ms`. */
  async stop(graceMs: number): Promise<void> {
    this.#stopping = true;
    if (this.#timer !== null) clearTimeout(this.#timer);
    const child = this.#child;
    if (child === null) return;
    child.kill('SIGTERM');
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
