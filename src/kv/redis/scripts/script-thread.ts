/** A worker thread for scripts, which starts on first use and ends when it is idle or does not respond. */
import { Worker } from 'node:worker_threads';
import type { ScriptWorkerData, WorkerRequest, WorkerResponse } from './script-worker.ts';

/** An idle thread is kept this long, because starting one takes far longer than running a script. */
const IDLE_MS = 600_000;
/** The worker enforces a request's timeout itself. If it has not responded this much later, it is terminated. */
const GRACE_MS = 3_000;
/** The grace for a new thread. Compiling the engine can take seconds, and a replacement would have to start over. */
const START_GRACE_MS = 30_000;
/**
 * One large allocation at a worker's heap limit aborts the whole process, so that limit must be out of reach. It is
 * several times V8's longest string. The limits of a step and of an engine are what keeps the heap small.
 */
const WORKER_LIMITS = { maxYoungGenerationSizeMb: 4, maxOldGenerationSizeMb: 4_096 };

export class ScriptThread {
  readonly #url: URL;
  readonly #data: ScriptWorkerData;
  readonly #onError: (error: Error) => void;
  readonly #ending = new Set<Promise<unknown>>();
  #worker: Worker | null = null;
  #timer: NodeJS.Timeout | undefined;
  #resolve: ((result: WorkerResponse | null) => void) | null = null;

  constructor(url: URL, data: ScriptWorkerData, onError: (error: Error) => void) {
    this.#url = url;
    this.#data = data;
    this.#onError = onError;
  }

  /** Resolves to null if the thread was lost. Only one call may be pending at a time. */
  run(request: WorkerRequest): Promise<WorkerResponse | null> {
    return new Promise((resolve) => {
      this.#resolve = resolve;
      try {
        const graceMs = this.#worker === null ? START_GRACE_MS : GRACE_MS;
        this.#worker ??= this.#start();
        this.#worker.postMessage(request);
        this.#endAfter(request.timeoutMs + graceMs);
      } catch (error) {
        this.#fail(error as Error);
      }
    });
  }

  /** Ends the thread. The next request starts another. */
  async end(): Promise<void> {
    clearTimeout(this.#timer);
    const ending = this.#worker?.terminate().finally(() => this.#ending.delete(ending!));
    if (ending !== undefined) this.#ending.add(ending);
    this.#worker = null;
    this.#settle(null);
    await Promise.all(this.#ending);
  }

  #start(): Worker {
    // The parent's flags are not inherited, because those of an embedding process may break a worker. Standard error is
    // discarded, because the engine prints a line there when a script runs out of memory.
    const worker = new Worker(this.#url, {
      workerData: this.#data,
      execArgv: [],
      resourceLimits: WORKER_LIMITS,
      stderr: true,
    });
    worker.stderr.resume();
    const fail = (error: Error): void => void (worker === this.#worker && this.#fail(error));
    worker.on('error', fail).on('messageerror', fail);
    return worker.on('message', (result: WorkerResponse) => {
      if (worker !== this.#worker) return;
      this.#endAfter(IDLE_MS);
      this.#settle(result);
    });
  }

  #fail(error: Error): void {
    this.#onError(error);
    void this.end();
  }

  #settle(result: WorkerResponse | null): void {
    this.#resolve?.(result);
    this.#resolve = null;
  }

  #endAfter(delayMs: number): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => void this.end(), delayMs);
  }
}
