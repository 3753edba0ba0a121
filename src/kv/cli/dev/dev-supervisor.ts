/** Starts the node processes of a development cluster, waits for readiness and stops them. */

import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClusterView, HttpSend } from '../../client/index.ts';
import { CliError } from '../common/errors.ts';
import { SupervisedProcess } from '../common/supervised-process.ts';
import type { NodeFiles } from './dev-directory.ts';
import { requestNodeStop, spawnNode } from './node-process.ts';
import { probeCluster } from './readiness.ts';

const POLL_MS = 150;
const REMINDER_INTERVAL_MS = 15_000;
const STOP_GRACE_MS = 5_000;
/** Startup fails once a node has crashed this many times. */
const MAX_STARTUP_CRASHES = 3;

export interface SupervisorOptions {
  readonly nodes: readonly NodeFiles[];
  readonly program: readonly string[];
  readonly restart: boolean;
  readonly send: HttpSend;
  readonly token: string | undefined;
  readonly report: (line: string) => void;
}

export class DevSupervisor {
  readonly #options: SupervisorOptions;
  readonly #processes: readonly SupervisedProcess[];
  #startupError: CliError | null = null;
  #stopped = false;

  constructor(options: SupervisorOptions) {
    this.#options = options;
    this.#processes = options.nodes.map(
      (files, i) =>
        new SupervisedProcess({
          spawn: () => spawnNode(options.program, files),
          requestStop: requestNodeStop,
          onExit: (cause, delayMs) => this.#onExit(files, this.#processes[i]!, cause, delayMs),
        }),
    );
  }

  start(): void {
    for (const node of this.#processes) node.start();
  }

  #onExit(files: NodeFiles, { crashes }: SupervisedProcess, cause: string, delayMs: number): boolean {
    const { restart, report } = this.#options;
    const next = restart ? `restarting in ${delayMs / 1_000}s` : 'not restarting (--no-restart)';
    report(`${files.id} exited (${cause}); ${next}; log: ${files.log}`);
    const allDown = this.#processes.every(({ isRunning }) => !isRunning);
    if (crashes >= MAX_STARTUP_CRASHES || (!restart && allDown))
      this.#startupError ??= new CliError(`${files.id} failed to start: ${lastLogLine(files)}; see ${files.log}`);
    return restart;
  }

  /** Waits until every node is ready and every shard has a leader. Returns null if stopped first. */
  async ready(): Promise<ClusterView | null> {
    const { send, token, report } = this.#options;
    let reminderMs = performance.now() + REMINDER_INTERVAL_MS;
    for (;;) {
      if (this.#stopped) return null;
      if (this.#startupError !== null) throw this.#startupError;
      // With --no-restart, skip nodes that have exited.
      const awaited = this.#options.nodes.filter((_, i) => this.#options.restart || this.#processes[i]!.isRunning);
      const state = await probeCluster(
        awaited.map(({ url }) => url),
        send,
        token,
      );
      if (state.ready) return state.view;
      if (performance.now() > reminderMs) {
        reminderMs += REMINDER_INTERVAL_MS;
        if (!this.#stopped) report(`still waiting: ${state.waitingFor}; logs: ${this.#logs()}`);
      }
      await sleep(POLL_MS);
    }
  }

  #logs(): string {
    return this.#options.nodes.map(({ log }) => log).join(' ');
  }

  /** Stops all nodes gracefully and waits for them to exit. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await Promise.all(this.#processes.map((node) => node.stop(STOP_GRACE_MS)));
  }

  /** Sends SIGKILL to all nodes. */
  kill(): void {
    this.#stopped = true;
    for (const node of this.#processes) node.kill();
  }
}

/** The last log line usually gives the reason for a crash. */
function lastLogLine({ log }: NodeFiles): string {
  try {
    const lines = readFileSync(log, 'utf8').trimEnd().split('\n');
    return lines.at(-1)?.slice(0, 300) ?? 'no output';
  } catch {
    return 'no output';
  }
}
