/** Appends to, reads and trims a log. See `api/data/log-keys.ts` for its keys. */
import { parseInt64 } from '../../api/data/counter.ts';
import { entryKey, logNameFault, positionOf } from '../../api/data/log-keys.ts';
import {
  BOOLEAN,
  CALL_OPTIONS,
  checkedKey,
  checkOptions,
  checkType,
  FUNCTION,
  type KeyInput,
  type OptionTypes,
  type ValueInput,
} from '../arguments.ts';
import type { ClientContext } from '../context.ts';
import { Transaction } from '../coordination/transaction.ts';
import { clientError } from '../errors.ts';
import { asJson, decodeItem, encodeJson } from '../keys/json.ts';
import { APPEND_OPTIONS, KeyCalls } from '../keys/key-calls.ts';
import type { KeyClient } from '../keys/key-client.ts';
import { MAX_PAGE_SIZE } from '../keys/ranges.ts';
import type { AppendOptions, AppendResult, CallOptions, ParseOptions, ProgressOptions } from '../types.ts';
import { type LogEntry, LogReader, type LogReadOptions, type PositionInput, readHead } from './log-reader.ts';

const POSITION = ['string', 'number', 'bigint'];
const READ_OPTIONS: OptionTypes<LogReadOptions> = {
  after: POSITION,
  follow: BOOLEAN,
  onStale: FUNCTION,
  ...CALL_OPTIONS,
};

function checkedPosition(name: string, position: PositionInput): bigint {
  checkType(name, position, POSITION);
  const parsed = typeof position === 'number' && !Number.isSafeInteger(position) ? null : parseInt64(`${position}`);
  if (parsed !== null && parsed >= 0n) return parsed;
  throw clientError('invalid_argument', `${name} must be a position, which is an integer from 0, not "${position}"`);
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
   * @throws QuorateError if the cluster is unavailable; with `follow`, only at the start
   * @example for await (const { position, value } of log.read({ after: saved, follow: true })) handle(position, value);
   */
  read(options: LogReadOptions = {}): AsyncGenerator<LogEntry, void, void> {
    checkOptions(options, READ_OPTIONS);
    return this.#reader(options).entries((entry) => entry);
  }

  /**
   * Like `read()`, but parses the values as JSON.
   * @throws SyntaxError if a value is not JSON
   */
  readJson<T = unknown>(options: LogReadOptions & ParseOptions<T> = {}): AsyncGenerator<LogEntry<T>, void, void> {
    checkOptions(options, { ...READ_OPTIONS, parse: FUNCTION });
    const decode = ({ position, ...item }: LogEntry) => ({ position, ...decodeItem(item, options) });
    return this.#reader(options).entries(decode);
  }

  /**
   * Deletes the entries below the position `before`, oldest first, and returns their number. Later appends continue
   * from the last position, even if no entry is left. Not atomic: after an error, some entries may be gone.
   * @param options the timeout applies per request
   * @example await log.trim(1000);
   */
  async trim(before: PositionInput, options: CallOptions & ProgressOptions = {}): Promise<number> {
    const wanted = checkedPosition('before', before);
    checkOptions(options, { ...CALL_OPTIONS, onProgress: FUNCTION });
    const { onProgress, ...call } = options;
    const head = await readHead(this.#client, this.#name, call);
    const range = { start: entryKey(this.#name, 1n), end: entryKey(this.#name, wanted > head ? head + 1n : wanted) };
    const list = { ...call, ...range, keysOnly: true, atomic: false, pageSize: MAX_PAGE_SIZE };
    let total = 0;
    // A deletion of the range would also take the other keys that sort between the entries, such as a nested log.
    for await (const items of this.#client.listPages(list)) {
      const entries = items.filter(({ key }) => positionOf(this.#name, key) !== null);
      if (entries.length === 0) continue;
      const txn = new Transaction(this.#context);
      for (const { key } of entries) txn.delete(key);
      total += (await txn.commit(call)).results.filter((result) => result !== null).length;
      onProgress?.(total);
    }
    return total;
  }

  #reader(options: LogReadOptions): LogReader {
    return new LogReader(
      this.#context,
      this.#client,
      this.#name,
      checkedPosition('after', options.after ?? 0),
      options,
    );
  }
}
