/**
 * Reads a log in rounds: first the counter, then the entries up to the counter's value. An entry commits together with
 * the counter, so any of those entries that the list lacks has been removed, however many appends run meanwhile.
 * The reader keeps only its position, and so needs no watch history.
 */
import { parseInt64 } from '../../api/data/counter.ts';
import { entryKey, positionOf } from '../../api/data/log-keys.ts';
import { childController, endingWith, sleep } from '../abort.ts';
import { backoffMs } from '../calls/backoff.ts';
import type { ClientContext } from '../context.ts';
import { clientError, clusterReplaced, isTransient, LogTruncated, type QuorateError } from '../errors.ts';
import type { KeyClient } from '../keys/key-client.ts';
import { MAX_PAGE_SIZE } from '../keys/ranges.ts';
import type { CallOptions, ListedKey, ListedPage } from '../types.ts';
import { AppendTrigger } from './append-trigger.ts';

/** A position, as an integer or a decimal string. */
export type PositionInput = string | number | bigint;

export interface LogEntry<T = Buffer> extends ListedKey<T> {
  /** A decimal string, from 1. */
  readonly position: string;
}

export interface LogReadOptions extends CallOptions {
  /** Start with the entry that follows this position. Default: 0, so a trimmed log throws `log_truncated`. */
  readonly after?: PositionInput | undefined;
  /** Wait for more entries, through any outage. */
  readonly follow?: boolean | undefined;
  /** With `follow`: called once per outage that outlasts the timeout. The reader keeps trying. */
  readonly onStale?: ((error: QuorateError) => void) | undefined;
}

/** Returns the last position of a log, or 0 if it has never had an entry. */
export async function readHead(client: KeyClient, log: Buffer, options: CallOptions): Promise<bigint> {
  const counter = await client.get(log, options);
  const head = counter === null ? 0n : parseInt64(counter.value.toString('latin1'));
  if (head !== null && head >= 0n) return head;
  throw clientError('not_a_number', `${log} is not a log: the value of that key is not a position`);
}

export class LogReader {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #log: Buffer;
  readonly #options: LogReadOptions;
  readonly #abandoned = new AbortController();
  /** The position of the last entry that the consumer has received. */
  #position: bigint;
  /** Set by the first response. Aborts when the client leaves the cluster that responded. */
  #moved: AbortSignal | undefined;

  constructor(context: ClientContext, client: KeyClient, log: Buffer, after: bigint, options: LogReadOptions) {
    this.#context = context;
    this.#client = client;
    this.#log = log;
    this.#position = after;
    this.#options = options;
  }

  /** Throws the signal's reason when it aborts. With `follow`, ends when the client is closed. */
  entries<T>(decode: (entry: LogEntry) => LogEntry<T>): AsyncGenerator<LogEntry<T>, void, void> {
    return endingWith(this.#read(decode), this.#abandoned);
  }

  async *#read<T>(decode: (entry: LogEntry) => LogEntry<T>): AsyncGenerator<LogEntry<T>, void, void> {
    const { closed } = this.#context;
    const { follow = false, timeoutMs } = this.#options;
    closed.throwIfAborted();
    const stop = childController(this.#options.signal, closed, this.#abandoned.signal);
    const call = { timeoutMs, signal: stop.signal };
    const trigger = new AppendTrigger(this.#context, this.#client, this.#log, call);
    try {
      for (let previousHead = 0n; ;) {
        trigger.beginRound();
        const head = await this.#request(() => readHead(this.#client, this.#log, call), stop.signal);
        if (head < previousHead) {
          const detail = `the counter of the log ${this.#log} was deleted or lowered from ${previousHead} to ${head}`;
          throw new LogTruncated(detail, '0');
        }
        for await (const entries of this.#pagesUpTo(head, call)) {
          for (const entry of entries) {
            stop.signal.throwIfAborted();
            const position = BigInt(entry.position);
            this.#checkNoneMissing(position - 1n);
            this.#position = position;
            yield decode(entry);
          }
        }
        this.#checkNoneMissing(head);
        if (!follow) return;
        await trigger.nextRound(head > previousHead);
        previousHead = head;
      }
    } catch (error) {
      // Without `follow`, a quiet end after `close()` would look like the end of the log.
      const isEnd = this.#abandoned.signal.aborted || (follow && closed.aborted);
      if (!isEnd) throw error;
    } finally {
      stop.abort();
    }
  }

  /** Yields the stored entries after the reader's position and up to `head`, without the other keys between them. */
  async *#pagesUpTo(head: bigint, call: CallOptions): AsyncGenerator<LogEntry[], void, void> {
    if (head <= this.#position) return;
    const start = entryKey(this.#log, this.#position + 1n);
    const end = Buffer.concat([entryKey(this.#log, head), Buffer.of(0)]);
    // These entries no longer change, so a page need not be the state at one instant, which could delay appends.
    const list = { ...call, start, end, atomic: false, pageSize: MAX_PAGE_SIZE };
    let cursor: string | null = null;
    do {
      const page: ListedPage = await this.#request(() => this.#client.listPage({ ...list, cursor }), call.signal);
      yield page.items.flatMap((item) => {
        const position = positionOf(this.#log, item.key);
        return position === null ? [] : { position: String(position), ...item, value: item.value! };
      });
      cursor = page.cursor;
    } while (cursor !== null);
  }

  #checkNoneMissing(upTo: bigint): void {
    if (upTo <= this.#position) return;
    const first = this.#position + 1n;
    const entries = first === upTo ? `entry ${first}` : `entries ${first} to ${upTo}`;
    throw new LogTruncated(`the log ${this.#log} no longer has the ${entries}`, String(upTo));
  }

  /** Makes a call. A follower repeats it through an outage, unless it is the first, so that a wrong endpoint is noticed. */
  async #request<T>(call: () => Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    const { clock, identity, random } = this.#context;
    for (let failures = 0; ; failures++) {
      try {
        const result = await call();
        this.#moved ??= identity.moved;
        if (!this.#moved.aborted) return result;
      } catch (error) {
        if (!this.#options.follow || this.#moved === undefined || !isTransient(error)) throw error;
        if (failures === 0) this.#options.onStale?.(error as QuorateError);
      }
      // A restored cluster may lack the latest entries, and give their positions to others, which the reader would skip.
      if (this.#moved.aborted) throw clusterReplaced();
      await sleep(clock, backoffMs(failures, random), signal);
    }
  }
}
