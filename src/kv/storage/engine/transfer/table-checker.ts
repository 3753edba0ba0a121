/**
 * Checks every row of table files on a worker thread, one table at a time. On the event loop, that work would limit a
 * snapshot to the time that clients leave. The thread starts on first use and ends when it is idle.
 */
import { once } from 'node:events';
import { basename } from 'node:path';
import { parentPort, Worker } from 'node:worker_threads';
import { Mutex } from '../../../../mutex.ts';
import { lowerPriority } from '../background-priority.ts';
import type { TableFile } from '../compression-ratio.ts';
import { LevelFileError } from '../errors.ts';
import { checkTable } from '../recovery/table-check.ts';
import type { RowCheck } from '../recovery/table-format.ts';

const IDLE_MS = 10_000;
/** The worker keeps few objects alive, so a larger young generation would only add resident memory. */
const WORKER_LIMITS = { maxYoungGenerationSizeMb: 3 };

/** Runs on the worker. Responds to each table with its fault, or null. Any other error ends the thread. */
export function serveTableChecks(checkRow: RowCheck): void {
  lowerPriority();
  parentPort!.on('message', async (table: TableFile) => {
    const faultOf = (error: unknown) => (error instanceof LevelFileError ? error.reason : Promise.reject(error));
    parentPort!.postMessage(await checkTable(table, { checkRow }).then(() => null, faultOf));
  });
}

export class TableChecker {
  readonly #url: URL;
  readonly #queue = new Mutex();
  #worker: Worker | null = null;
  #idle: NodeJS.Timeout | undefined;

  /** @param url a script that calls `serveTableChecks` */
  constructor(url: URL) {
    this.#url = url;
  }

  /** Rejects with `LevelFileError` if the table is at fault, and with another error if the thread has failed. */
  async check(table: TableFile): Promise<void> {
    const fault = await this.#queue.run(() => this.#request(table));
    if (fault !== null) throw new LevelFileError(basename(table.path), fault);
  }

  async #request(table: TableFile): Promise<string | null> {
    clearTimeout(this.#idle);
    // An embedding process may have flags that break a worker, such as `--input-type` or a loader.
    const worker = this.#worker ?? new Worker(this.#url, { execArgv: [], resourceLimits: WORKER_LIMITS });
    // An error ends the thread, so it is kept only after a response.
    this.#worker = null;
    worker.ref();
    worker.postMessage(table);
    const [fault] = await once(worker, 'message');
    worker.unref();
    this.#worker = worker;
    this.#idle = setTimeout(() => {
      this.#worker = null;
      void worker.terminate();
    }, IDLE_MS).unref();
    return fault;
  }
}
