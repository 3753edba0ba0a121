/** Follows a watch across connections, resuming each time after the last event that the consumer received. */
import { isFromOtherCluster } from '../../api/watch/cursor-cluster.ts';
import { childController, endingWith, onAbort, sleep } from '../abort.ts';
import {
  BOOLEAN,
  BYTES,
  CALL_OPTIONS,
  checkedKey,
  checkOptions,
  type KeyInput,
  keyBytes,
  type OptionTypes,
} from '../arguments.ts';
import { backoffMs } from '../calls/backoff.ts';
import type { ClientContext } from '../context.ts';
import { hasCode, isTransient, QuorateError } from '../errors.ts';
import { encodeBytes } from '../key-path.ts';
import { decodeItem } from '../keys/json.ts';
import type { KeyClient } from '../keys/key-client.ts';
import { malformed } from '../responses.ts';
import type { CallOptions, ParseOptions } from '../types.ts';
import { ChunkReader } from './chunk-reader.ts';
import { isOverdue } from './staleness.ts';
import { createEventDecoder, type WatchEvent } from './watch-events.ts';

export interface WatchOptions extends CallOptions {
  /** Watch this key. Give either `key` or `prefix`. */
  readonly key?: KeyInput | undefined;
  /** Watch all keys with this prefix, which may be empty. */
  readonly prefix?: KeyInput | undefined;
  /** Start with the current keys, unless there is a cursor. Start over with `reset` if the cursor expires. */
  readonly initial?: boolean | undefined;
  /** Resume after the event that had this cursor. */
  readonly cursor?: string | null | undefined;
  /**
   * By default, `progress` is yielded while only other keys change, because the last cursor would otherwise expire. With
   * true, it is yielded every few seconds in any case. With false, it is never yielded.
   */
  readonly progress?: boolean | undefined;
}

export const WATCH_OPTIONS: OptionTypes<WatchOptions> = {
  key: BYTES,
  prefix: BYTES,
  initial: BOOLEAN,
  cursor: ['string', 'null'],
  progress: BOOLEAN,
  ...CALL_OPTIONS,
};
/**
 * Reconnect after this long without data; a node sends progress every 5 s. The limit is higher while the initial keys
 * are being sent, because a new connection would have to send them all again.
 */
const MAX_SILENCE_MS = { initial: 15_000, synced: 8_000 } as const;
/**
 * An initial state cannot be resumed, and proxies close a connection that is not read for a while. The client therefore
 * receives this much of it regardless of the consumer's pace.
 */
const READ_AHEAD_BYTES = 16 * 1024 * 1024;

const noEvents = (base: string): QuorateError =>
  new QuorateError({
    code: 'unavailable',
    status: 200,
    detail: `${base} accepted the watch but sent no event: does a proxy buffer the stream?`,
    retryable: true,
  });

function filterOf({ key, prefix }: WatchOptions): string {
  if (key !== undefined && prefix === undefined) return `key=${encodeBytes(checkedKey(key))}`;
  if (key === undefined && prefix !== undefined) return `prefix=${encodeBytes(keyBytes(prefix, 'prefix'))}`;
  throw new TypeError("watch: expected either key or prefix; use prefix: '' for all keys");
}

export class Watch {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #options: WatchOptions;
  readonly #filter: string;
  readonly #isTrigger: boolean;
  /** True if the client was closed before the watch was created. */
  readonly #isLate: boolean;
  readonly #abandoned = new AbortController();
  /** Empty before the first event, and after the cursor has expired. */
  #cursor: string;
  /** The cursor of the last event that the consumer has received. */
  #yieldedCursor = '';
  /** True if no other event has arrived since the node's last `progress`. */
  #isQuiet = false;
  /** Whether the watch starts over with the current keys. A change of cluster turns this on. */
  #sendsState: boolean;
  /** The node of the last connection. It may have ended the stream because it is cut off, so the next one avoids it. */
  #base: string | null = null;
  #everConnected = false;
  /** Since when the watch has been without a working connection, on the monotonic clock. Null while it has one. */
  #interruptedMs: number | null = null;
  /** True from a `stale` event until the next `synced`. */
  #isStale = false;
  /** What the consumer has received since the start or the last reset. */
  #phase: 'nothing' | 'partial' | 'synced';

  /**
   * @param isTrigger the consumer reads the keys itself. The watch then fetches no values, and after missing changes it
   * starts over with `reset` and `synced` but without the current keys.
   */
  constructor(context: ClientContext, client: KeyClient, options: WatchOptions, isTrigger = false) {
    checkOptions(options, WATCH_OPTIONS);
    this.#context = context;
    this.#isLate = context.closed.aborted;
    this.#client = client;
    this.#options = options;
    this.#filter = filterOf(options);
    this.#isTrigger = isTrigger;
    this.#sendsState = options.initial === true;
    this.#cursor = options.cursor ?? '';
    this.#phase = this.#cursor === '' ? 'nothing' : 'partial';
  }

  /** Ends when the client is closed. Throws the signal's reason when it aborts. */
  events(): AsyncGenerator<WatchEvent, void, void> {
    return this.endWith(this.#follow());
  }

  /** Like `events()`, with parsed values. Skips a put without a value, which could not be told from JSON's null. */
  async *jsonEvents<T>(options: ParseOptions<T>): AsyncGenerator<WatchEvent<T>, void, void> {
    for await (const event of this.#follow()) {
      if (event.type !== 'put') yield event;
      else if (event.value !== null) yield decodeEvent(event, options);
    }
  }

  /** Makes `return()` and `throw()` of a generator that reads this watch end it at once. */
  endWith<T>(reader: AsyncGenerator<T, void, void>): AsyncGenerator<T, void, void> {
    return endingWith(reader, this.#abandoned);
  }

  async *#follow(): AsyncGenerator<WatchEvent, void, void> {
    const { clock, random, closed } = this.#context;
    if (this.#isLate) throw closed.reason;
    const firstDeadlineMs = clock.monotonicMs() + (this.#options.timeoutMs ?? this.#context.timeoutMs);
    const stop = childController(this.#options.signal, closed, this.#abandoned.signal);
    try {
      for (let failures = 0; ; failures++) {
        for await (const event of this.#connection(stop.signal, firstDeadlineMs)) {
          stop.signal.throwIfAborted();
          if (event.type !== 'synced' && event.type !== 'reset' && event.type !== 'stale') failures = 0;
          if (!this.#advance(event)) continue;
          this.#yieldedCursor = event.cursor;
          yield event;
        }
        await sleep(clock, backoffMs(failures, random), stop.signal);
      }
    } catch (error) {
      const abandoned = this.#abandoned.signal.aborted && error === stop.signal.reason;
      if (!closed.aborted && !abandoned) throw error;
    } finally {
      stop.abort();
    }
  }

  /** Records an event. Returns false if it is of no interest to the consumer. */
  #advance({ type, cursor }: WatchEvent): boolean {
    const phase = this.#phase;
    this.#cursor = cursor;
    // A consumer that has just received another event has a recent cursor already.
    const needsCursor = this.#isQuiet && phase === 'synced' && cursor !== this.#yieldedCursor;
    this.#isQuiet = type === 'progress';
    if (type === 'progress') return this.#options.progress ?? needsCursor;
    if (type === 'stale') {
      const isNew = !this.#isStale;
      this.#isStale = true;
      return isNew;
    }
    if (type === 'reset' || type === 'synced') {
      const hasResumed = type === 'synced' && this.#isStale;
      if (hasResumed) this.#isStale = false;
      this.#phase = type === 'reset' ? 'nothing' : 'synced';
      return this.#phase !== phase || hasResumed;
    }
    if (phase === 'nothing') this.#phase = 'partial';
    return true;
  }

  /** Yields the events of one connection. Returns if the watch should reconnect. */
  async *#connection(signal: AbortSignal, firstDeadlineMs: number): AsyncGenerator<WatchEvent> {
    const { clock, credentials, directory, identity } = this.#context;
    const connection = childController(signal);
    let isOpen = false;
    let failure: QuorateError;
    try {
      const { chunks, base } = await this.#open(connection);
      isOpen = true;
      const { moved } = identity;
      const unsubscribe = onAbort(moved, () => connection.abort());
      onAbort(connection.signal, unsubscribe);
      if (this.#cursor === '') yield { type: 'reset', cursor: '' };
      const decode = createEventDecoder(base);
      let hasEvents = false;
      for (let chunk = await chunks.next(); chunk; chunk = await chunks.next()) {
        this.#everConnected = true;
        for (const event of decode(chunk)) {
          const complete = await this.#withValue(event, signal);
          if (moved.aborted) return;
          hasEvents = true;
          // Every connection begins with `synced` or `reset`, also if its node then turns out to be unable to serve it.
          if (complete.type !== 'synced' && complete.type !== 'reset') this.#interruptedMs = null;
          yield complete;
        }
      }
      if (chunks.wasSilent) directory.recordFailure(base, null, 'suspect');
      // A proxy may close a working connection before its first `progress`.
      else if (hasEvents) this.#interruptedMs = null;
      if (!this.#everConnected && !signal.aborted && clock.monotonicMs() >= firstDeadlineMs) throw noEvents(base);
      failure = noEvents(base);
    } catch (error) {
      if (this.#mustStartOver(error)) {
        this.#cursor = '';
        this.#sendsState = !this.#isTrigger;
        return;
      }
      // A node ends the stream when its token is withdrawn. The next connection finds out whether there is a new one.
      if (isOpen && credentials.isReplaceable && hasCode(error, 'unauthenticated')) return;
      // Errors before the first event are not retried, or a wrong endpoint would look like a watch without changes.
      if (!this.#everConnected || !isTransient(error)) throw error;
      failure = error as QuorateError;
    } finally {
      connection.abort();
    }
    this.#interruptedMs ??= clock.monotonicMs();
    const timeoutMs = this.#options.timeoutMs ?? this.#context.timeoutMs;
    // An error within a stream comes from one node. The next connection shows whether the other nodes agree.
    if (isOverdue(isOpen ? null : failure, clock.monotonicMs() - this.#interruptedMs, timeoutMs))
      yield { type: 'stale', error: failure, cursor: this.#cursor };
  }

  #mustStartOver(error: unknown): boolean {
    const { id } = this.#context.identity;
    if (hasCode(error, 'invalid_argument')) return id !== null && isFromOtherCluster(this.#cursor, id);
    return (this.#sendsState || this.#isTrigger) && hasCode(error, 'cursor_expired');
  }

  #open(connection: AbortController): Promise<{ readonly chunks: ChunkReader; readonly base: string }> {
    const { caller, clock } = this.#context;
    const { timeoutMs = this.#context.timeoutMs } = this.#options;
    const query = [this.#filter];
    if (this.#cursor !== '') query.push(`cursor=${encodeURIComponent(this.#cursor)}`);
    else if (this.#sendsState) query.push('initial=true');
    const aheadBytes = this.#sendsState && (this.#cursor === '' || this.#phase !== 'synced') ? READ_AHEAD_BYTES : 0;
    const silenceMs = (): number => {
      if (!this.#everConnected) return Math.min(MAX_SILENCE_MS.initial, timeoutMs / 2);
      return this.#phase === 'synced' ? MAX_SILENCE_MS.synced : MAX_SILENCE_MS.initial;
    };
    const call = { method: 'GET', path: '/v1/watch', query, safety: 'read', stream: true, avoid: this.#base } as const;
    return caller.call(call, { timeoutMs, signal: connection.signal }, ({ stream, headers }, base) => {
      if (!stream || !headers['content-type']?.startsWith('text/event-stream')) throw malformed('not an event stream');
      this.#base = base;
      return { chunks: new ChunkReader(stream, { clock, connection, silenceMs, aheadBytes }), base };
    });
  }

  /** Fetches a value that was too large for its event. */
  async #withValue(event: WatchEvent, signal: AbortSignal): Promise<WatchEvent> {
    if (event.type !== 'put' || event.value !== null || this.#isTrigger) return event;
    const current = await this.#client.get(event.key, { timeoutMs: this.#options.timeoutMs, signal });
    return current?.revision === event.revision ? { ...event, value: current.value } : event;
  }
}

/** A watch that resumes from an earlier cursor meets the same invalid value again, so the error says how to skip it. */
function decodeEvent<T>(event: WatchEvent & { type: 'put' }, options: ParseOptions<T>) {
  try {
    return decodeItem(event, options);
  } catch (error) {
    throw error instanceof Error ? Object.assign(error, { key: event.key, cursor: event.cursor }) : error;
  }
}
