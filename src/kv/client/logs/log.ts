/** Appends to, reads, consumes and trims a log. See `api/data/log-keys.ts` for its keys. */
import { consumerKey, logNameFault, parseLogCursor } from '../../api/data/log-keys.ts';
import { endingWith } from '../abort.ts';
import {
  BOOLEAN,
  CALL_OPTIONS,
  checkedKey,
  checkOptions,
  checkType,
  FUNCTION,
  type KeyInput,
  type OptionTypes,
  STRING,
  type ValueInput,
} from '../arguments.ts';
import type { ClientContext } from '../context.ts';
import { clientError } from '../errors.ts';
import { asJson, decodeItem, encodeJson } from '../keys/json.ts';
import { APPEND_OPTIONS, KeyCalls } from '../keys/key-calls.ts';
import type { KeyClient } from '../keys/key-client.ts';
import type { AppendOptions, AppendResult, CallOptions, ParseOptions, ProgressOptions } from '../types.ts';
import { type ConsumeOptions, Consumer, type EntryHandler } from './consumer.ts';
import { deleteEntries, fetchInfo, type LogEntry, type LogInfo } from './log-calls.ts';
import { type LogReadOptions, type PositionInput, readEntries } from './log-reader.ts';

export interface TrimOptions extends CallOptions, ProgressOptions {
  /** Also delete the entries that a consumer has yet to process. That consumer then fails with `log_truncated`. */
  readonly force?: boolean | undefined;
  /** Called if the trim has stopped at the position of this consumer. */
  readonly onHeld?: ((consumer: string) => void) | undefined;
}

const POSITION = ['string', 'number', 'bigint'];
const READ_OPTIONS: OptionTypes<LogReadOptions> = {
  after: POSITION,
  follow: BOOLEAN,
  onStale: FUNCTION,
  ...CALL_OPTIONS,
};
const DELETE_OPTIONS = { ...CALL_OPTIONS, onProgress: FUNCTION };

const parsePosition = (input: PositionInput) =>
  typeof input === 'number' && !Number.isSafeInteger(input) ? null : parseLogCursor(`${input}`);

function checkedAfter({ after = 0 }: LogReadOptions): string {
  if (after === 'oldest' || after === 'latest' || parsePosition(after) !== null) return `${after}`;
  const rule = "a position, which is an integer from 0, a cursor, 'oldest' or 'latest'";
  throw clientError('invalid_argument', `after must be ${rule}, not "${after}"`);
}

/** An ordered sequence of entries, whose positions count from 1 without a gap. */
export class Log {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #calls: KeyCalls;
  readonly #name: Buffer;

  constructor(context: ClientContext, client: KeyClient, name: KeyInput) {
    this.#context = context;
    this.#client = client;
    this.#calls = new KeyCalls(context);
    this.#name = Buffer.from(checkedKey(name, 'name'));
    const fault = logNameFault(this.#name);
    if (fault !== null) throw clientError(fault.code, fault.detail);
  }

  /**
   * Adds an entry at the next position. A retry never adds it twice.
   * @param options the entry's expiry and content type, and conditions on the log's counter
   * @throws OutcomeUnknown if the entry may have been added
   * @example const { position } = await client.log('{orders}').append('paid');
   */
  async append(value: ValueInput, options: AppendOptions = {}): Promise<AppendResult> {
    return this.#calls.append(this.#name, value, options)();
  }

  /** Like `append()`, but stores the value as JSON. */
  async appendJson<T>(value: T, options: AppendOptions = {}): Promise<AppendResult> {
    checkOptions(options, APPEND_OPTIONS);
    return this.append(encodeJson(value), asJson(options));
  }

  /**
   * Yields the entries in order, up to the one that was last when the iteration began. With `follow`, it then waits
   * for more.
   * @throws LogTruncated if an entry that it should yield has been deleted or has expired
   * @throws QuorateError `log_rewound` if the log has gone back behind `after`
   * @throws QuorateError if the cluster is unavailable; with `follow`, only at the start
   * @example for await (const { cursor, value } of log.read({ after: saved, follow: true })) handle(cursor, value);
   */
  read(options: LogReadOptions = {}): AsyncGenerator<LogEntry, void, void> {
    checkOptions(options, READ_OPTIONS);
    return this.#entries(options, (entry) => entry);
  }

  /**
   * Like `read()`, but parses the values as JSON.
   * @throws SyntaxError if a value is not JSON
   */
  readJson<T = unknown>(options: LogReadOptions & ParseOptions<T> = {}): AsyncGenerator<LogEntry<T>, void, void> {
    checkOptions(options, { ...READ_OPTIONS, parse: FUNCTION });
    return this.#entries(options, (entry) => decodeItem(entry, options));
  }

  /**
   * Follows the log from the stored position of the consumer `name`, and calls `handler` for each entry. The handler's
   * writes through `tx` commit together with the new position, so each entry takes effect once. Several entries may
   * share a transaction. Resolves when the client is closed.
   * @param name any text without a slash
   * @throws the handler's error or the signal's reason, and the errors of `read()`. The position is kept.
   * @example await log.consume('totals', (entry, tx) => tx.incr('orders/count'), { signal });
   */
  async consume(name: string, handler: EntryHandler, options: ConsumeOptions = {}): Promise<void> {
    this.#consumerKey(name);
    checkType('handler', handler, FUNCTION);
    checkOptions(options, READ_OPTIONS);
    const after = checkedAfter(options);
    return new Consumer(this.#context, this.#client, { log: this.#name, name, handler }, options).run(after);
  }

  /**
   * Like `consume()`, but parses the values as JSON.
   * @throws SyntaxError if a value is not JSON
   */
  async consumeJson<T = unknown>(
    name: string,
    handler: EntryHandler<T>,
    options: ConsumeOptions & ParseOptions<T> = {},
  ): Promise<void> {
    checkType('handler', handler, FUNCTION);
    checkOptions(options, { ...READ_OPTIONS, parse: FUNCTION });
    const { parse, ...rest } = options;
    return this.consume(name, (entry, tx) => handler(decodeItem(entry, options), tx), rest);
  }

  /** Deletes a consumer's position, so that it no longer holds up `trim()`. Returns false if there was none. */
  async deleteConsumer(name: string, options: CallOptions = {}): Promise<boolean> {
    checkOptions(options, CALL_OPTIONS);
    return (await this.#client.delete(this.#consumerKey(name), options)) !== null;
  }

  /**
   * Returns the first and the last position, and the consumers.
   * @example const late = (await log.info()).consumers.filter(({ lag }) => lag > 1000);
   */
  async info(options: CallOptions = {}): Promise<LogInfo> {
    checkOptions(options, CALL_OPTIONS);
    return fetchInfo(this.#context, this.#name, options);
  }

  /**
   * Deletes the entries below the position `before`, oldest first, and returns their number. It stops at the first entry
   * that a consumer has yet to process. Later appends continue from the last position, even if no entry is left.
   * Not atomic: after an error, some entries may be gone.
   * @param options the timeout applies per request
   * @example await log.trim(1000);
   */
  async trim(before: PositionInput, options: TrimOptions = {}): Promise<number> {
    checkType('before', before, POSITION);
    if (parsePosition(before)?.appendedMs !== null)
      throw clientError('invalid_argument', `before must be a position, which is an integer from 0, not "${before}"`);
    checkOptions(options, { ...DELETE_OPTIONS, force: BOOLEAN, onHeld: FUNCTION });
    return this.#delete([`before=${before}`, ...(options.force ? ['force=true'] : [])], options);
  }

  /**
   * Deletes the entries and the consumers, and returns the number of entries. The counter stays, so a later append
   * continues the numbering. Not atomic: after an error, some entries may be gone.
   * @param options the timeout applies per request
   */
  async delete(options: CallOptions & ProgressOptions = {}): Promise<number> {
    checkOptions(options, DELETE_OPTIONS);
    return this.#delete([], options);
  }

  async #delete(query: readonly string[], options: TrimOptions): Promise<number> {
    let total = 0;
    let cursor: string | undefined;
    do {
      const part = await deleteEntries(this.#context, this.#name, query, cursor, options);
      total += part.deleted;
      cursor = part.cursor;
      if (part.deleted > 0) options.onProgress?.(total);
      if (cursor === undefined && part.held_by !== undefined) options.onHeld?.(part.held_by);
    } while (cursor !== undefined);
    return total;
  }

  #consumerKey(name: string): Buffer {
    checkType('name', name, STRING);
    if (name === '' || name.includes('/') || !name.isWellFormed())
      throw clientError('invalid_argument', `the name of a consumer must be a text without a slash, not "${name}"`);
    return checkedKey(consumerKey(this.#name, name), "consumer's key");
  }

  #entries<T>(
    options: LogReadOptions,
    decode: (entry: LogEntry) => LogEntry<T>,
  ): AsyncGenerator<LogEntry<T>, void, void> {
    const abandoned = new AbortController();
    const read = { ...options, after: checkedAfter(options) };
    return endingWith(readEntries(this.#context, this.#name, read, decode, abandoned.signal), abandoned);
  }
}
