/**
 * Reads the keys of one log for one request. Only the first list is linearizable. The others are session reads, which
 * see at least the same state without another round to the leader.
 */
import type { Clock } from '../../../raft/index.ts';
import { LIST_KEYS, rangeOf } from '../../api/data/key-range.ts';
import type { LogEnd } from '../../api/data/log-copy.ts';
import { consumerCursorOf, consumerKey, consumerOf, entryKey, positionOf } from '../../api/data/log-keys.ts';
import { lastPositionOf, UNTIMED } from '../../api/format/log-stamp.ts';
import type {
  KeyRange,
  KeyRevision,
  KvService,
  ListedItem,
  LogConsumer,
  PositionRange,
  RequestContext,
} from '../../api/index.ts';
import { MAX_BATCH_OPS, MAX_LOG_CONSUMERS } from '../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { quotedKey } from '../../api/text/key-json.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';

export interface LogListsOptions {
  readonly clock: Clock;
  readonly list: KvService['list'];
}

export interface Entry {
  readonly position: bigint;
  readonly item: ListedItem;
}

export class LogLists {
  readonly #options: LogListsOptions;
  readonly #log: Buffer;
  readonly #context: RequestContext;
  readonly #deadline: Deadline;
  #isFirst = true;

  constructor(options: LogListsOptions, log: Buffer, context: RequestContext) {
    this.#options = options;
    this.#log = log;
    this.#context = context;
    this.#deadline = new Deadline(options.clock, context.timeoutMs);
  }

  /** The request's context, with the time that is left. */
  get context(): RequestContext {
    return { ...this.#context, noForward: false, timeoutMs: this.#deadline.limit(this.#context.timeoutMs) };
  }

  async counter(): Promise<Result<LogEnd>> {
    const found = await this.#select(rangeOf({ kind: 'key', bytes: this.#log }), 1, false, (item) => item);
    if (!found.ok) return found;
    const [item] = found.value;
    const last = item === undefined ? 0n : lastPositionOf(item.value);
    if (last !== null) return ok({ last, stamp: item?.stamp ?? UNTIMED });
    return fail('not_a_number', `${quotedKey(this.#log)} is not a log: the value of that key is not a position`);
  }

  /** Returns the first stored entries of the range: at least one unless there is none, and at most `limit`. */
  entries({ start, end }: PositionRange, limit: number, keysOnly: boolean): Promise<Result<Entry[]>> {
    const log = this.#log;
    if (start >= end) return Promise.resolve(ok([]));
    // Other keys can sort between the entries, such as those of a nested log.
    const range = { start: entryKey(log, start), end: Buffer.concat([entryKey(log, end - 1n), Buffer.of(0)]) };
    return this.#select(range, limit, keysOnly, (item) => {
      const position = positionOf(log, item.key);
      return position === null ? null : { position, item };
    });
  }

  /** Returns all consumers, by name. */
  async consumers(): Promise<Result<(LogConsumer & KeyRevision)[]>> {
    const all: (LogConsumer & KeyRevision)[] = [];
    for (let range = rangeOf({ kind: 'prefix', bytes: consumerKey(this.#log) }); all.length <= MAX_LOG_CONSUMERS;) {
      const page = await this.#page(range, MAX_BATCH_OPS, false);
      if (page.kind === 'failed') return { ok: false, error: page.error };
      for (const { key, revision, value } of page.items) {
        const [owner, cursor] = [consumerOf(key), consumerCursorOf(value)];
        if (cursor !== null && owner?.log.equals(this.#log))
          all.push({ key: Buffer.from(key), revision, name: owner.name, position: cursor.position });
      }
      if (page.next === null) return ok(all);
      range = { ...range, start: page.next };
    }
    return fail('value_too_large', `the log has more than ${MAX_LOG_CONSUMERS} consumers; delete some of their keys`);
  }

  /** Lists until a page has an item that `select` keeps, or the range ends. */
  async #select<T>(range: KeyRange, limit: number, keysOnly: boolean, select: (item: ListedItem) => T | null) {
    for (let start: Buffer | null = range.start, size = limit; start !== null; size = MAX_BATCH_OPS) {
      const page = await this.#page({ start, end: range.end }, size, keysOnly);
      if (page.kind === 'failed') return { ok: false, error: page.error } as const;
      const selected = page.items.map(select).filter((each) => each !== null);
      if (selected.length > 0) return ok(selected.slice(0, limit));
      start = page.next;
    }
    return ok<T[]>([]);
  }

  #page({ start, end }: KeyRange, limit: number, keysOnly: boolean): ReturnType<KvService['list']> {
    if (this.#deadline.isExpired()) {
      const detail = `the log could not be read within ${this.#context.timeoutMs} ms`;
      return Promise.resolve({ kind: 'failed', error: { code: 'unavailable', detail } });
    }
    const consistency = this.#isFirst ? 'linearizable' : 'session';
    this.#isFirst = false;
    return this.#options.list({ ...LIST_KEYS, start, end, limit, keysOnly, consistency }, this.context);
  }
}
