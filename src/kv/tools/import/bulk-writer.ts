/** Stores a stream of keys, with bounded memory. Records of logs are copied, and all other keys are ordinary writes. */
import { hasCode } from '../../client/errors.ts';
import type { QuorateClient } from '../../client/index.ts';
import { type FoundCounter, LogFinder } from '../logs/log-finder.ts';
import { type Item, type Outcome, operationOf, type Removal } from './items.ts';
import { LogWriter, untimedStampOf } from './log-writer.ts';

const WINDOW_ITEMS = 1_000;
const WINDOW_BYTES = 2 * 1024 * 1024;

export interface BulkOptions<T> {
  /** False if the cluster is below feature level 6. */
  readonly protectsLogs?: boolean;
  /** Returns the error to throw for the first item that could not be stored. */
  readonly errorOf?: (error: Error, item: T) => Error;
  readonly onResult?: (item: T, outcome: Outcome) => void;
  /** Gets the ordinary writes of each window before they are stored, and returns those that count as `kept` instead. */
  readonly omit?: (items: readonly T[]) => Promise<ReadonlySet<T>>;
}

/** Writes of one key keep their order. After a failure, later items of the same window may have been stored. */
export class BulkWriter<T extends Item | Removal = Item> {
  readonly #client: QuorateClient;
  readonly #options: BulkOptions<T>;
  readonly #logs: LogWriter;
  #window: T[] = [];
  #found: FoundCounter[] = [];
  #windowBytes = 0;
  #written = 0;
  #failure: Error | undefined;

  constructor(client: QuorateClient, options: BulkOptions<T> = {}) {
    this.#client = client;
    this.#options = options;
    this.#logs = new LogWriter(client, options.protectsLogs ?? true);
  }

  /** The number of items that the cluster has acknowledged. */
  get written(): number {
    return this.#written;
  }

  /** Queues an item, and stores the queue if it is full. Await each call, and call `flush()` after the last. */
  async add(item: T): Promise<void> {
    if (this.#queue(item)) await this.#store(false);
  }

  /** Marks a log whose records were added without stamps, once they are stored. This does not count as an item. */
  protect(counter: FoundCounter): void {
    this.#found.push(counter);
  }

  /**
   * Stores all items, and reads the next window while the cluster stores the previous one. If `items` or `check` throws,
   * exactly the items before that are stored, except for the counters of logs: their remaining entries would be a gap.
   */
  async addAll(items: AsyncIterable<T & Item>, check: (item: T) => void): Promise<void> {
    const finder = new LogFinder();
    let storing = Promise.resolve();
    let isComplete = false;
    try {
      for await (const item of items) {
        check(item);
        const counter = finder.observe(item, item.revision, (item.expiresInMs ?? item.expiresAtMs) !== undefined);
        if (counter !== null) this.protect(counter);
        if (!this.#queue(item)) continue;
        await storing;
        storing = this.#store(false);
        // A failure is thrown at the next `await storing`, and must not count as unhandled until then.
        storing.catch(() => {});
      }
      isComplete = true;
    } finally {
      await storing;
      await this.#store(isComplete);
    }
  }

  /** Stores everything that is queued. */
  flush(): Promise<void> {
    return this.#store(true);
  }

  /** Returns true if the window is full. */
  #queue(item: T): boolean {
    this.#windowBytes += item.key.length + (item.value?.length ?? 0);
    return this.#window.push(item) >= WINDOW_ITEMS || this.#windowBytes >= WINDOW_BYTES;
  }

  async #store(isLast: boolean): Promise<void> {
    const [items, found] = [this.#window, this.#found];
    [this.#window, this.#found, this.#windowBytes] = [[], [], 0];
    const ordinary: T[] = [];
    for (const item of items) if (!this.#copy(item, this.#logs.hasCounterOf(item.key))) ordinary.push(item);
    await this.#write(ordinary);
    this.#throwIfFailed();
    for (const counter of found) {
      this.#logs.add({ ...counter, expiresInMs: null }, counter.logStamp, (outcome) => {
        if (outcome instanceof Error) this.#failure ??= outcome;
      });
    }
    await this.#logs.flush(false);
    this.#throwIfFailed();
    if (isLast) await this.#logs.flush(true);
    this.#throwIfFailed();
  }

  /**
   * Passes the record of a log on to the writer of logs. Returns false for any other item.
   * @param isInLog true if the key is known to belong to a log, even if the item has no stamp
   */
  #copy(item: T, isInLog: boolean): boolean {
    if (item.value === null) return false;
    const stamp = item.logStamp ?? (isInLog ? untimedStampOf(item) : null);
    if (stamp !== null) this.#logs.add(item, stamp, (outcome) => this.#settle(item, outcome));
    return stamp !== null;
  }

  async #write(all: readonly T[]): Promise<void> {
    const omitted = (await this.#options.omit?.(all)) ?? new Set<T>();
    for (const item of omitted) this.#settle(item, 'kept');
    const items = all.filter((item) => !omitted.has(item));
    for (const [index, result] of (await this.#client.batch(items.map(operationOf))).entries()) {
      const item = items[index]!;
      if (result.status === 'fulfilled') this.#settle(item, 'applied');
      else if (hasCode(result.reason, 'precondition_failed')) this.#settle(item, 'conflict');
      else if (!hasCode(result.reason, 'log_protected')) this.#settle(item, result.reason);
      else if (!this.#copy(item, true)) this.#settle(item, item.value === null ? 'kept' : 'diverged');
    }
  }

  #settle(item: T, outcome: Outcome | Error): void {
    const { errorOf = (error) => error, onResult } = this.#options;
    if (outcome === 'applied') this.#written++;
    if (typeof outcome === 'string') onResult?.(item, outcome);
    else this.#failure ??= errorOf(outcome, item);
  }

  #throwIfFailed(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }
}
