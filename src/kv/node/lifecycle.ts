/** Releases a node's resources exactly once: on request, after a fatal error, or when startup fails. */
import { isDiskFull } from '../../raft/index.ts';
import { DrainedWhileDownError } from '../cluster/peers/decommission.ts';
import { isOutOfDescriptors } from '../config/resources/process-limits.ts';
import type { NodeLogger } from '../telemetry/logger.ts';

/** `graceful` is false after a fatal error. */
type StopHook = (graceful: boolean) => unknown;

export class Lifecycle {
  readonly #closed = Promise.withResolvers<void>();
  /** Rejects without waiting for the hooks, so that a process can exit even if a failed disk blocks them. */
  readonly closed: Promise<void> = this.#closed.promise;
  readonly #log: NodeLogger;
  readonly #hooks: StopHook[] = [];
  #started = false;
  #failure: Error | null = null;
  #stopping: Promise<void> | null = null;

  constructor(log: NodeLogger) {
    this.#log = log;
    // Observing `closed` is optional.
    this.closed.catch(() => undefined);
  }

  /** Hooks run one at a time, in reverse order of registration. */
  onStop(hook: StopHook): void {
    this.#hooks.push(hook);
  }

  /** Runs `open`. If it throws or `fail` is called meanwhile, runs the hooks registered so far and rejects. */
  async start<T>(open: () => Promise<T>): Promise<T> {
    try {
      const opened = await open();
      if (this.#failure !== null) throw this.#failure;
      this.#started = true;
      return opened;
    } catch (error) {
      await this.#runHooks();
      throw error;
    }
  }

  /** Reports a fatal error and begins to stop. Only the first call has an effect. */
  fail(error: Error): void {
    if (this.#failure !== null) return;
    this.#failure = error;
    if (error instanceof DrainedWhileDownError) this.#log.info({}, `${error.message}; reopening the node`);
    else if (isOutOfDescriptors(error)) this.#log.error({ err: error }, 'out of file descriptors; reopening the node');
    else if (isDiskFull(error)) this.#log.error({ err: error }, 'disk full; reopening the node');
    else this.#log.fatal({ err: error }, 'fatal error; stopping the node');
    this.#closed.reject(error);
    // Deferred, because the caller is one of the components that the hooks close.
    if (this.#started) queueMicrotask(() => void this.stop().catch(() => undefined));
  }

  /** Idempotent. A graceful stop rejects with the first error of a hook. */
  stop(): Promise<void> {
    this.#stopping ??= this.#stop();
    return this.#stopping;
  }

  async #stop(): Promise<void> {
    const graceful = this.#failure === null;
    if (graceful) this.#log.info({}, 'node stopping');
    const errors = await this.#runHooks();
    if (graceful && errors.length > 0) {
      this.#closed.reject(errors[0]);
      throw errors[0];
    }
    this.#log.info({}, 'node stopped');
    this.#closed.resolve();
  }

  /** Runs every hook even if some fail, and returns their errors. */
  async #runHooks(): Promise<unknown[]> {
    const errors: unknown[] = [];
    for (const hook of this.#hooks.splice(0).reverse()) {
      try {
        await hook(this.#failure === null);
      } catch (error) {
        this.#log.error({ err: error }, 'failed to release a resource');
        errors.push(error);
      }
    }
    return errors;
  }
}
