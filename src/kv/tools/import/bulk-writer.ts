/** Stores a stream of keys as ordinary writes, with bounded memory. */

import { MAX_DURATION_MS } from '../../api/limits/cluster-limits.ts';
import type { BatchOperation, QuorateClient } from '../../client/index.ts';

/** A key with everything that can be carried to another cluster. Revisions and versions cannot. */
export interface Item {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly contentType: string | null;
  /** Positive, or null if the key does not expire. */
  readonly expiresInMs: number | null;
  /** Instead of `expiresInMs`: a Unix time, which a delay of the write does not move. */
  readonly expiresAtMs?: number | undefined;
  /** Skip the item unless its key has this revision, or with null unless the key is absent. */
  readonly ifRevision?: string | null;
}

/** Deletes a key if it has the revision. */
export interface Removal {
  readonly key: Buffer;
  readonly value: null;
  readonly ifRevision: string;
}

const WINDOW_ITEMS = 1_000;
const WINDOW_BYTES = 2 * 1024 * 1024;

const valueOptionsOf = ({ contentType, expiresInMs, expiresAtMs }: Item) => ({
  contentType: contentType ?? undefined,
  // A key that was given its time of expiry can have more than the longest TTL left.
  ttlMs: expiresInMs === null ? undefined : Math.min(expiresInMs, MAX_DURATION_MS),
  expiresAt: expiresAtMs === undefined ? undefined : new Date(Math.ceil(expiresAtMs)),
});

function operationOf(item: Item | Removal): BatchOperation {
  const { key, ifRevision } = item;
  if (item.value === null) return { op: 'delete', key, ifMatch: item.ifRevision };
  const condition = ifRevision === null ? ({ ifNoneMatch: '*' } as const) : { ifMatch: ifRevision };
  return { op: 'put', key, value: item.value, ...condition, ...valueOptionsOf(item) };
}

/** Writes of one key keep their order. After a failure, later items of the same window may have been stored. */
export class BulkWriter<T extends Item | Removal = Item> {
  /** If set, it gets each window before it is stored, and returns the items to leave out. */
  omit: ((items: readonly T[]) => Promise<ReadonlySet<T>>) | undefined;
  readonly #client: QuorateClient;
  readonly #errorOf: (error: Error, item: T) => Error;
  readonly #onResult: ((item: T, isApplied: boolean) => void) | undefined;
  #window: T[] = [];
  #windowBytes = 0;
  #written = 0;

  /**
   * @param errorOf returns the error to throw for the first item that could not be stored
   * @param onResult receives each item that was applied, or skipped because of its condition
   */
  constructor(
    client: QuorateClient,
    errorOf: (error: Error, item: T) => Error = (error) => error,
    onResult?: (item: T, isApplied: boolean) => void,
  ) {
    this.#onResult = onResult;
    this.#client = client;
    this.#errorOf = errorOf;
  }

  /** The number of acknowledged writes. */
  get written(): number {
    return this.#written;
  }

  /** Queues an item, and stores the queue if it is full. Await each call, and call `flush()` after the last. */
  async add(item: T): Promise<void> {
    if (this.#queue(item)) await this.flush();
  }

  /**
   * Stores all items, and reads the next window while the cluster stores the previous one. If `items` or `check` throws,
   * exactly the items before that are stored.
   */
  async addAll(items: AsyncIterable<T>, check: (item: T) => void): Promise<void> {
    let flushing = Promise.resolve();
    try {
      for await (const item of items) {
        check(item);
        if (!this.#queue(item)) continue;
        await flushing;
        flushing = this.flush();
        // A failure is thrown at the next `await flushing`, and must not count as unhandled until then.
        flushing.catch(() => {});
      }
    } finally {
      await flushing;
      await this.flush();
    }
  }

  /** Returns true if the window is full. */
  #queue(item: T): boolean {
    this.#windowBytes += item.key.length + (item.value?.length ?? 0);
    return this.#window.push(item) >= WINDOW_ITEMS || this.#windowBytes >= WINDOW_BYTES;
  }

  async flush(): Promise<void> {
    let items = this.#window;
    this.#window = [];
    this.#windowBytes = 0;
    if (this.omit !== undefined) {
      const omitted = await this.omit(items);
      items = items.filter((item) => !omitted.has(item));
    }
    const results = await this.#client.batch(items.map(operationOf));
    this.#written += results.filter(({ status }) => status === 'fulfilled').length;
    let failure: Error | undefined;
    for (const [index, result] of results.entries()) {
      if (result.status === 'rejected' && result.reason.code !== 'precondition_failed')
        failure ??= this.#errorOf(result.reason, items[index]!);
      else this.#onResult?.(items[index]!, result.status === 'fulfilled');
    }
    if (failure !== undefined) throw failure;
  }
}
