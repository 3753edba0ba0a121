/** Reads keys, lists and counts within a range as of one instant. */
import { BOOLEAN, CALL_OPTIONS, checkOptions, FUNCTION, type KeyInput } from '../arguments.ts';
import type { ClientContext } from '../context.ts';
import { hasCode } from '../errors.ts';
import { readOperation } from '../responses.ts';
import type { CallOptions, GetResult, ListedKey, ListOptions, ParseOptions } from '../types.ts';
import type { HeldSnapshot } from './held-snapshot.ts';
import { decodeJson, decodePages } from './json.ts';
import { operations, readCall } from './operations.ts';
import {
  BOUNDS,
  checkListOptions,
  count,
  fetchPages,
  flatten,
  type KeyBounds,
  openSnapshot,
  PAGING_OPTIONS,
} from './ranges.ts';

export type ViewListOptions = Omit<ListOptions, 'consistency' | 'maxStalenessMs' | 'atomic' | 'snapshot'>;

const LIST_OPTIONS = { ...BOUNDS, ...PAGING_OPTIONS, ...CALL_OPTIONS };

export async function getIn(
  context: ClientContext,
  snapshot: HeldSnapshot,
  key: KeyInput,
  options: CallOptions,
): Promise<GetResult | null> {
  const call = snapshot.apply(readCall(context, operations.get(key), {}));
  try {
    return await snapshot.inTurn(() =>
      context.caller.call(call, options, (response) => readOperation('get', response)),
    );
  } catch (error) {
    if (hasCode(error, 'key_not_found')) return null;
    throw error;
  }
}

/**
 * The keys of a range as they were at one instant. Each method works like the client's method of that name. It throws
 * `snapshot_expired` if the snapshot is lost, and `invalid_argument` for keys outside the range.
 */
export class View {
  readonly #context: ClientContext;
  readonly #snapshot: HeldSnapshot;
  readonly #range: KeyBounds;
  readonly #defaults: CallOptions;

  constructor(context: ClientContext, snapshot: HeldSnapshot, range: KeyBounds, defaults: CallOptions) {
    this.#context = context;
    this.#snapshot = snapshot;
    this.#range = range;
    this.#defaults = defaults;
  }

  /** Reads a key. Returns null if it did not exist. */
  async get(key: KeyInput, options: CallOptions = {}): Promise<GetResult | null> {
    checkOptions(options, CALL_OPTIONS);
    return getIn(this.#context, this.#snapshot, key, { ...this.#defaults, ...options });
  }

  async getJson<T = unknown>(key: KeyInput, options: CallOptions & ParseOptions<T> = {}): Promise<GetResult<T> | null> {
    checkOptions(options, { parse: FUNCTION, ...CALL_OPTIONS });
    const { parse, ...callOptions } = options;
    const found = await this.get(key, callOptions);
    return found && { ...found, value: decodeJson(key, found.value, parse) };
  }

  /** Iterates over keys in byte order. Without `prefix`, it stays within the view's range. */
  list(options: ViewListOptions = {}): AsyncGenerator<ListedKey, void, void> {
    checkListOptions(options, { ...LIST_OPTIONS, keysOnly: BOOLEAN });
    return flatten(fetchPages(this.#context, this.#within(options), true, this.#snapshot));
  }

  listJson<T = unknown>(
    options: Omit<ViewListOptions, 'keysOnly'> & ParseOptions<T> = {},
  ): AsyncGenerator<ListedKey<T>, void, void> {
    checkListOptions(options, { ...LIST_OPTIONS, parse: FUNCTION });
    return flatten(decodePages(fetchPages(this.#context, this.#within(options), true, this.#snapshot), options));
  }

  /** Counts keys. Without `prefix`, it stays within the view's range. */
  async count(options: KeyBounds & CallOptions = {}): Promise<number> {
    checkOptions(options, { ...BOUNDS, ...CALL_OPTIONS });
    return count(this.#context, this.#within(options), this.#snapshot);
  }

  #within<T extends KeyBounds>(options: T): T {
    const { prefix, start = this.#range.start, end = this.#range.end } = options;
    const bounds = prefix === undefined ? { prefix: this.#range.prefix, start, end } : {};
    return { ...this.#defaults, ...options, ...bounds };
  }
}

export async function withView<T>(
  context: ClientContext,
  range: KeyBounds,
  work: (view: View) => T | Promise<T>,
  options: CallOptions,
): Promise<T> {
  const snapshot = await openSnapshot(context, range, options);
  try {
    return await work(new View(context, snapshot, { ...range }, options));
  } finally {
    await snapshot.release();
  }
}
