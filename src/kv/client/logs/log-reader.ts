/** Reads a log page by page. The server detects gaps and waits for entries, so a reader only passes on its cursor. */
import { childController, ignore, sleep } from '../abort.ts';
import { backoffMs } from '../calls/backoff.ts';
import type { ClientContext } from '../context.ts';
import { clusterReplaced, isTransient, LogTruncated, QuorateError } from '../errors.ts';
import type { CallOptions } from '../types.ts';
import { fetchEntries, type LogEntry, type LogPage } from './log-calls.ts';

/** A position, as an integer or a decimal string. */
export type PositionInput = string | number | bigint;

export interface LogReadOptions extends CallOptions {
  /**
   * Start after this position or cursor, with the `'oldest'` entry that is left, or after the `'latest'`.
   * Default: 0, so a trimmed log throws `log_truncated`.
   */
  readonly after?: PositionInput | undefined;
  /** Wait for more entries, through any outage. */
  readonly follow?: boolean | undefined;
  /**
   * With `follow`: called once per outage that outlasts the timeout, and when no node has room for another waiting
   * reader. The reader keeps trying. Without this function, the lack of room is an error.
   */
  readonly onStale?: ((error: QuorateError) => void) | undefined;
}

/** How long a node holds a follower's request. Many proxies close a connection that has been silent for a minute. */
const WAIT_MS = 55_000;
/** How often a follower reads while it may not wait. */
const POLL_MS = 1_000;

export class LogReader {
  readonly #context: ClientContext;
  readonly #log: Buffer;
  readonly #options: LogReadOptions;
  /** Set by the first response. Aborts when the client leaves the cluster that responded. */
  #moved: AbortSignal | undefined;
  /** The cursor of the last page, if that page reached the end of the log. */
  #end: string | undefined;
  #isPolling = false;

  /** @param options without `after`. Its signal must also abort when the client is closed. */
  constructor(context: ClientContext, log: Buffer, options: LogReadOptions) {
    this.#context = context;
    this.#log = log;
    this.#options = options;
  }

  /** A follower repeats the request through an outage, unless it is the first, so that a wrong endpoint is noticed. */
  async next(after: string): Promise<LogPage> {
    const { clock, identity, random } = this.#context;
    const { follow = false, onStale, signal, timeoutMs } = this.#options;
    let waitMs = follow && after === this.#end ? WAIT_MS : 0;
    for (let failures = 0; ; waitMs = 0) {
      try {
        const page = await fetchEntries(this.#context, this.#log, { after, waitMs }, { signal, timeoutMs });
        this.#moved ??= identity.moved;
        this.#end = (page.entries.at(-1)?.position ?? page.last) === page.last ? page.cursor : undefined;
        this.#isPolling &&= waitMs === 0 || page.entries.length > 0;
        if (!this.#moved.aborted) return page;
      } catch (error) {
        if (!(error instanceof QuorateError)) throw error;
        if (this.#moved?.aborted) break;
        if (error.code === 'log_truncated') throw new LogTruncated(error.detail, error.problem.resumeAfter!);
        if (!follow || this.#moved === undefined || !isTransient(error)) throw error;
        if (error.problem.reason === 'watch_limit') await this.#poll(error);
        // The wait has used up the time for retries, so only the failure of the next request shows an outage.
        else if (waitMs === 0 && failures++ === 0) onStale?.(error);
      }
      if (this.#moved.aborted) break;
      if (failures > 0) await sleep(clock, backoffMs(failures - 1, random), signal);
    }
    // The entries from before feature level 6 have no times, so their cursors would not reveal a restored backup.
    throw clusterReplaced();
  }

  async #poll(rejection: QuorateError): Promise<void> {
    const { onStale, signal } = this.#options;
    if (onStale === undefined) throw rejection;
    if (!this.#isPolling) onStale(rejection);
    this.#isPolling = true;
    await sleep(this.#context.clock, POLL_MS, signal);
  }
}

/** Throws the signal's reason when it aborts. Ends when `abandoned` aborts, and with `follow` when the client is closed. */
export async function* readEntries<T>(
  context: ClientContext,
  log: Buffer,
  options: LogReadOptions & { readonly after: string },
  decode: (entry: LogEntry) => LogEntry<T>,
  abandoned: AbortSignal,
): AsyncGenerator<LogEntry<T>, void, void> {
  const { closed } = context;
  const { follow = false } = options;
  closed.throwIfAborted();
  const stop = childController(options.signal, closed, abandoned);
  const reader = new LogReader(context, log, { ...options, signal: stop.signal });
  try {
    let page = await reader.next(options.after);
    for (const { last } = page; ;) {
      // The next page of a backlog is fetched while the caller handles this one.
      const isBacklog = BigInt(page.entries.at(-1)?.position ?? page.last) < BigInt(follow ? page.last : last);
      const next: Promise<LogPage> | null = isBacklog ? reader.next(page.cursor) : null;
      next?.catch(ignore);
      for (const entry of page.entries) {
        stop.signal.throwIfAborted();
        yield decode(entry);
        if (!follow && entry.position === last) return;
      }
      if (!follow && page.entries.length === 0) return;
      page = await (next ?? reader.next(page.cursor));
    }
  } catch (error) {
    // Without `follow`, a quiet end after `close()` would look like the end of the log.
    if (!abandoned.aborted && !(follow && closed.aborted)) throw error;
  } finally {
    stop.abort();
  }
}
