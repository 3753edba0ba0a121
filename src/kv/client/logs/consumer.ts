/**
 * Runs a handler for each entry of a log, in transactions that also store the consumer's cursor. Each transaction
 * compares the stored cursor, so an entry takes effect once, even if a commit is repeated or the consumer runs twice.
 */
import { consumerCursorOf, consumerKey, formatLogCursor, parseLogCursor } from '../../api/data/log-keys.ts';
import { childController, ignore, sleep } from '../abort.ts';
import { backoffMs } from '../calls/backoff.ts';
import type { ClientContext } from '../context.ts';
import { clientError, hasCode, isTransient, OutcomeUnknown, QuorateError } from '../errors.ts';
import type { KeyClient } from '../keys/key-client.ts';
import type { TransactScope } from '../transact/scope.ts';
import { transact } from '../transact/transact.ts';
import type { CallOptions } from '../types.ts';
import type { LogEntry, LogPage } from './log-calls.ts';
import { LogReader, type LogReadOptions } from './log-reader.ts';

export interface ConsumeOptions extends LogReadOptions {
  /** Where to start if the consumer has no stored position. See `LogReadOptions`. */
  readonly after?: LogReadOptions['after'];
  /** Default: true. With false, `consume` resolves once it has processed the entries that the log had at the start. */
  readonly follow?: boolean | undefined;
}

/** Like the function of `transact()`, it may run more than once for an entry. Only its writes through `tx` apply once. */
export type EntryHandler<T = Buffer> = (entry: LogEntry<T>, tx: TransactScope) => unknown;

/** A transaction takes no further entry beyond these. The longer it runs, the more likely is a conflict. */
const MAX_BATCH = { entries: 256, ms: 100 } as const;

const positionOf = (cursor: string): bigint => parseLogCursor(cursor)!.position;

/** The handler has thrown for the entry at this index of its transaction. */
interface HandlerFailure {
  readonly error: unknown;
  readonly index: number;
}

/** True for the errors of a transaction that is too large, or whose logs have different hash tags. */
const mayNeedFewer = (error: unknown): boolean => hasCode(error, 'invalid_body') || hasCode(error, 'value_too_large');

export class Consumer {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #log: Buffer;
  readonly #key: Buffer;
  readonly #handler: EntryHandler;
  readonly #options: ConsumeOptions;
  readonly #stop: AbortController;
  readonly #call: CallOptions;

  constructor(
    context: ClientContext,
    client: KeyClient,
    { log, name, handler }: { readonly log: Buffer; readonly name: string; readonly handler: EntryHandler },
    options: ConsumeOptions,
  ) {
    this.#context = context;
    this.#client = client;
    this.#log = log;
    this.#key = consumerKey(log, name);
    this.#handler = handler;
    this.#stop = childController(options.signal, context.closed);
    this.#call = { timeoutMs: options.timeoutMs, signal: this.#stop.signal };
    this.#options = { ...options, ...this.#call, follow: options.follow ?? true };
  }

  /** @param after where a new consumer starts */
  async run(after: string): Promise<void> {
    const { closed } = this.#context;
    const { follow } = this.#options;
    try {
      closed.throwIfAborted();
      const reader = new LogReader(this.#context, this.#log, this.#options);
      const stored = await this.#client.get(this.#key, this.#call);
      let cursor = stored === null ? await this.#start(reader, after) : this.#cursorOf(stored);
      for (let last: bigint | undefined; follow || last === undefined || positionOf(cursor) < last;) {
        try {
          const page = await reader.next(cursor);
          last ??= BigInt(page.last);
          cursor = await this.#process(page.entries, cursor);
        } catch (error) {
          cursor = await this.#recover(error, cursor);
        }
      }
    } catch (error) {
      if (!(follow && closed.aborted)) throw error;
    } finally {
      this.#stop.abort();
    }
  }

  /** Resolves to the first cursor of a consumer that had no stored position. */
  #start(reader: LogReader, after: string): Promise<string> {
    return reader.next(after).then(
      (page) => this.#register(page),
      (error: unknown) => this.#recover(error, null),
    );
  }

  /** Stores the place where the first page begins, so that no trim passes it. Resolves to the stored cursor. */
  #register({ entries: [first], cursor }: LogPage): Promise<string> {
    const start = first === undefined ? cursor : String(BigInt(first.position) - 1n);
    return this.#transact(async (tx) => {
      const stored = await tx.get(this.#key);
      if (stored === null) tx.put(this.#key, start, { contentType: 'text/plain' });
      return stored === null ? start : this.#cursorOf(stored);
    });
  }

  /** Another instance may have moved on, so that the entries after this one's cursor were rightly trimmed. */
  async #recover(error: unknown, cursor: string | null): Promise<string> {
    if (!hasCode(error, 'log_truncated') && !hasCode(error, 'log_rewound')) throw error;
    let stored: { readonly value: Buffer } | null;
    try {
      stored = await this.#client.get(this.#key, this.#call);
    } catch (failure) {
      // Only the stored cursor shows whether entries are lost. A follower reads again, which leads back here.
      if (cursor === null || !this.#options.follow || !isTransient(failure)) throw failure;
      await sleep(this.#context.clock, backoffMs(0, this.#context.random), this.#stop.signal);
      return cursor;
    }
    if (stored === null || this.#cursorOf(stored) === cursor) throw error;
    return this.#cursorOf(stored);
  }

  /** Handles the entries that follow `cursor`. Resolves to the stored cursor, which is another if someone has moved it. */
  async #process(entries: readonly LogEntry[], start: string): Promise<string> {
    const { clock, random } = this.#context;
    const { follow, onStale, signal } = this.#options;
    let [cursor, at, size, failures] = [start, 0, MAX_BATCH.entries as number, 0];
    while (at < entries.length) {
      const batch = entries.slice(at, at + size);
      const run: { failure: HandlerFailure | null } = { failure: null };
      try {
        cursor = await this.#commit(batch, cursor, run);
        failures = 0;
        at = entries.findIndex((entry) => entry.cursor === cursor) + 1;
        if (at === 0) return cursor;
      } catch (error) {
        signal!.throwIfAborted();
        const index = run.failure?.error === error ? run.failure!.index : null;
        // The handler's own write outside the transaction may have been applied, and another run would repeat it.
        const isOutage = isTransient(error) && !(index !== null && error instanceof OutcomeUnknown);
        if (isOutage && !follow) throw error;
        if (isOutage || (index === null && batch.length === 1 && hasCode(error, 'precondition_failed'))) {
          if (isOutage && failures === 0) onStale?.(error as QuorateError);
          await sleep(clock, backoffMs(failures++, random), signal);
        } else if (index === null) {
          // The commit has failed because of one of the entries, or because of their number.
          if (!(error instanceof QuorateError)) throw error;
          const detail = `the writes for entry ${batch[0]!.position} were refused: ${error.detail}`;
          if (batch.length === 1) throw new QuorateError({ ...error.problem, detail });
          size = batch.length >> 1;
        } else if (index > 0 && mayNeedFewer(error)) {
          size = index;
        } else {
          // The stored position then shows which entry the handler fails on.
          if (index > 0) await this.#process(batch.slice(0, index), cursor).catch(ignore);
          throw error;
        }
      }
    }
    return cursor;
  }

  /** Handles the first entries in one transaction, unless the stored cursor is no longer `cursor`. */
  #commit(entries: readonly LogEntry[], cursor: string, run: { failure: HandlerFailure | null }): Promise<string> {
    const { clock } = this.#context;
    return this.#transact(async (tx) => {
      run.failure = null;
      const stored = this.#cursorOf(await tx.get(this.#key));
      if (stored !== cursor) return stored;
      const untilMs = clock.monotonicMs() + MAX_BATCH.ms;
      let index = 0;
      try {
        do {
          this.#stop.signal.throwIfAborted();
          await this.#handler(entries[index]!, tx);
        } while (++index < entries.length && clock.monotonicMs() < untilMs);
      } catch (error) {
        run.failure = { error, index };
        throw error;
      }
      const next = entries[index - 1]!.cursor;
      tx.put(this.#key, next, { contentType: 'text/plain', ttl: 'none' });
      return next;
    });
  }

  #transact(work: (tx: TransactScope) => Promise<string>): Promise<string> {
    return transact(this.#context, this.#client, work, this.#call);
  }

  #cursorOf(stored: { readonly value: Buffer } | null): string {
    // Starting over would apply every entry a second time.
    if (stored === null) throw clientError('key_not_found', `the consumer ${this.#key} was deleted while it ran`);
    const cursor = consumerCursorOf(stored.value);
    if (cursor !== null) return formatLogCursor(cursor);
    throw clientError('not_a_number', `the value of ${this.#key} is neither a position nor a cursor`);
  }
}
