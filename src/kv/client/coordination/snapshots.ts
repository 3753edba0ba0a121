/**
 * Yields whole states of a small prefix. Each state is one atomic list page, and a watch only triggers the next list.
 * The lists are linearizable and run one after another, so no state is older than the previous one.
 * See docs/design/watch.md.
 */
import { Signal } from '../../api/signal.ts';
import { abortable, childController, ignore, sleep } from '../abort.ts';
import { BYTES, type KeyInput, keyBytes, type OptionTypes } from '../arguments.ts';
import { backoffMs } from '../calls/backoff.ts';
import type { ClientContext } from '../context.ts';
import { clientError, isTransient, QuorateError } from '../errors.ts';
import type { KeyClient } from '../keys/key-client.ts';
import { MAX_PAGE_SIZE } from '../keys/ranges.ts';
import type { CallOptions, ListedKey } from '../types.ts';
import { isOverdue, reportStale, STREAM_OPTIONS, type StreamOptions } from './staleness.ts';
import { Watch } from './watch.ts';
import type { WatchEvent } from './watch-events.ts';

export interface SnapshotsOptions extends StreamOptions {
  /** Its keys must fit one list page: at most 1,000 keys and 4 MiB. */
  readonly prefix: KeyInput;
}

/** The keys of a prefix at one instant, in byte order. The map's keys include the prefix. */
export type Snapshot<T = Buffer> = Map<string, ListedKey<T>>;

export const SNAPSHOTS_OPTIONS: OptionTypes<SnapshotsOptions> = { prefix: BYTES, ...STREAM_OPTIONS };
/** An atomic list of a busy range delays its writers, so each list is followed by a pause that grows with its duration. */
const PAUSE = { minMs: 20, listDurations: 2, maxMs: 1_000 } as const;

/**
 * Returns a key as text. Decoding keys that are not UTF-8 could make two of them equal, so their bytes from 0x80 become
 * lone surrogates, which no valid key contains.
 */
function nameOf(key: Buffer): string {
  const text = key.toString();
  if (Buffer.from(text).equals(key)) return text;
  return String.fromCharCode(...Array.from(key, (byte) => (byte < 0x80 ? byte : 0xdc00 + byte)));
}

export class Snapshots {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #options: CallOptions;
  readonly #onStale: StreamOptions['onStale'];
  readonly #prefix: Buffer;
  readonly #watch: Watch;
  readonly #changed = new Signal();
  /** True if an event has arrived since the last list began. */
  #isOutdated = false;
  /** True from the watch's `stale` event until its next `synced`. */
  #isWatchStale = false;
  /** True if the consumer has been told that its last state is stale. */
  #isStale = false;

  constructor(context: ClientContext, client: KeyClient, { prefix, timeoutMs, signal, onStale }: SnapshotsOptions) {
    this.#context = context;
    this.#client = client;
    this.#options = { timeoutMs, signal };
    this.#onStale = onStale;
    this.#prefix = keyBytes(prefix, 'prefix');
    this.#watch = new Watch(context, client, { prefix, timeoutMs, signal, progress: false }, true);
  }

  /** Ends when the client is closed. Throws the signal's reason when it aborts. */
  states<T>(decode: (item: ListedKey) => ListedKey<T>): AsyncGenerator<Snapshot<T>, void, void> {
    return this.#watch.endWith(this.#follow(decode));
  }

  async *#follow<T>(decode: (item: ListedKey) => ListedKey<T>): AsyncGenerator<Snapshot<T>, void, void> {
    const { clock, closed, identity } = this.#context;
    const stop = childController(this.#options.signal, closed);
    const events = this.#watch.events();
    const watching = this.#drain(events).finally(() => stop.abort());
    watching.catch(ignore);
    try {
      for (let previous: string | null = null; ;) {
        if (!this.#isOutdated) await abortable(this.#changed.wait(), stop.signal);
        this.#isOutdated = false;
        const startMs = clock.monotonicMs();
        const items = await this.#listWithRetries(stop.signal, previous === null);
        const endMs = clock.monotonicMs();
        // A new state would tell the consumer that the stream is current. `synced` will trigger another list.
        if (this.#isWatchStale) continue;
        // The events of one transaction can trigger several lists, which then return the same state.
        const version = JSON.stringify([identity.id, items.map(({ key, revision }) => [nameOf(key), revision])]);
        const isNew = version !== previous || this.#isStale;
        this.#isStale = false;
        if (isNew) yield new Map(items.map((item) => [nameOf(item.key), decode(item)]));
        previous = version;
        const pauseMs = Math.min(PAUSE.maxMs, Math.max(PAUSE.minMs, PAUSE.listDurations * (endMs - startMs)));
        await sleep(clock, Math.max(0, endMs + pauseMs - clock.monotonicMs()), stop.signal);
      }
    } catch (error) {
      if (!stop.signal.aborted) throw error;
      // End as the watch does: quietly after `close()` or `return()`, and otherwise with its error.
      await watching;
    } finally {
      await events.return();
    }
  }

  /** Reads the watch regardless of the consumer's pace. Its first event is `synced`, which triggers the first list. */
  async #drain(events: AsyncIterable<WatchEvent>): Promise<void> {
    for await (const event of events) {
      if (event.type === 'stale') {
        this.#isWatchStale = true;
        this.#reportStale(event.error);
        continue;
      }
      if (event.type === 'synced') this.#isWatchStale = false;
      this.#isOutdated = true;
      this.#changed.notifyAll();
    }
  }

  #reportStale(error: QuorateError): void {
    if (!this.#isStale) reportStale(this.#onStale, error);
    this.#isStale = true;
  }

  /** Retries through an outage. The first list gives up at the timeout, so that a starting application can fail. */
  async #listWithRetries(signal: AbortSignal, isFirst: boolean): Promise<readonly ListedKey[]> {
    const { clock, random } = this.#context;
    const timeoutMs = this.#options.timeoutMs ?? this.#context.timeoutMs;
    const startMs = clock.monotonicMs();
    for (let failures = 0; ; failures++) {
      let failure: QuorateError;
      try {
        const items = await this.#list(signal);
        if (items !== null) return items;
        const detail = `a transaction kept a key with the prefix "${this.#prefix}" locked until the timeout`;
        failure = new QuorateError({ code: 'unavailable', status: 503, detail, retryable: true });
      } catch (error) {
        if (isFirst || !isTransient(error)) throw error;
        failure = error as QuorateError;
      }
      const elapsedMs = clock.monotonicMs() - startMs;
      if (isFirst && elapsedMs >= timeoutMs) throw failure;
      if (isOverdue(failure, elapsedMs, timeoutMs)) this.#reportStale(failure);
      await sleep(clock, backoffMs(failures, random), signal);
    }
  }

  /** Returns all keys of the prefix, or null if the page ended early at a key that a transaction has locked. */
  async #list(signal: AbortSignal): Promise<readonly ListedKey[] | null> {
    const options = { ...this.#options, signal, prefix: this.#prefix, pageSize: MAX_PAGE_SIZE };
    const page = await this.#client.listPage(options);
    if (page.cursor === null) return page.items;
    // A stale list ignores locks, so it ends early only if the prefix is too large.
    const { items, cursor } = await this.#client.listPage({ ...options, consistency: 'stale' });
    if (cursor === null) return null;
    throw clientError(
      'value_too_large',
      `the prefix "${this.#prefix}" exceeds the limit of one list page: ${MAX_PAGE_SIZE} keys and 4 MiB. ` +
        `The page was full after ${items.length} keys; use watch() instead`,
    );
  }
}
