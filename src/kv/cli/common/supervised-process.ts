/** Runs a child process and restarts it with exponential backoff: a worker of a node, or a node of `quorate dev`. */
import type { ChildProcess } from 'node:child_process';

const BACKOFF_MS = { first: 500, max: 10_000 } as const;
/** Uptime after which the backoff and crash count reset. */
const STABLE_UPTIME_MS = 30_000;

export interface SupervisedProcessOptions {
  readonly spawn: () => ChildProcess;
  /** Asks the process to shut down gracefully. */
  readonly requestStop: (child: ChildProcess) => void;
  /**
   * Called after each exit that `stop` or `kill` has not caused. Returns true to restart the process after `delayMs`.
   * @param cause a signal, or text such as `exit code 1`
   */
  readonly onExit: (cause: string, delayMs: number) => boolean;
}

export class SupervisedProcess {
  readonly #options: SupervisedProcessOptions;
  #child: ChildProcess | null = null;
  #timer: NodeJS.Timeout | undefined;
  #isStopping = false;
  #crashes = 0;
  #exited: Promise<void> = Promise.resolve();

  constructor(options: SupervisedProcessOptions) {
    this.#options = options;
  }

  /** The exits since the process last ran for a while. */
  get crashes(): number {
    return this.#crashes;
  }

  get isRunning(): boolean {
    return this.#child !== null;
  }

  start(): void {
    const startedMs = performance.now();
    const child = this.#options.spawn();
    this.#child = child;
    this.#exited = new Promise((resolve) => {
      const onExit = (cause: string): void => {
        if (this.#child !== child) return;
        this.#child = null;
        resolve();
        this.#onExit(cause, performance.now() - startedMs);
      };
      // A process that could not be started has no pid, and never exits. Other errors are failed sends and signals.
      child.on('error', (error) => child.pid === undefined && onExit(error.message));
      child.once('exit', (code, signal) => onExit(signal ?? `exit code ${code}`));
    });
  }

  #onExit(cause: string, uptimeMs: number): void {
    if (this.#isStopping) return;
    if (uptimeMs > STABLE_UPTIME_MS) this.#crashes = 0;
    const delayMs = Math.min(BACKOFF_MS.max, BACKOFF_MS.first * 2 ** this.#crashes++);
    if (this.#options.onExit(cause, delayMs)) this.#timer = setTimeout(() => this.start(), delayMs);
  }

  /** Requests a graceful shutdown, and kills the process after `graceMs`. */
  async stop(graceMs: number, onKill?: (pid: number | undefined) => void): Promise<void> {
    this.#isStopping = true;
    clearTimeout(this.#timer);
    const child = this.#child;
    if (child === null) return;
    this.#options.requestStop(child);
    const killer = setTimeout(() => {
      onKill?.(child.pid);
      child.kill('SIGKILL');
    }, graceMs);
    await this.#exited;
    clearTimeout(killer);
  }

  kill(): void {
    this.#isStopping = true;
    clearTimeout(this.#timer);
    this.#child?.kill('SIGKILL');
  }
}
