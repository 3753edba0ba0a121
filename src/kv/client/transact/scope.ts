/** The interface that the function of `transact()` uses. */
import type { KeyInput, ValueInput } from '../arguments.ts';
import type { KeyBounds } from '../keys/ranges.ts';
import type {
  CounterOptions,
  EntryOptions,
  ListedKey,
  ListOptions,
  NewExpiry,
  ParseOptions,
  ValueOptions,
} from '../types.ts';

/** A key as the function sees it, including its own writes. */
export interface TransactValue<T = Buffer> {
  readonly value: T;
  readonly contentType: string;
}

/** A listed key. `revision` and `version` are null if the function has written the key. */
export interface TransactItem<T = Buffer | null> extends Omit<ListedKey<T>, 'revision' | 'version'> {
  readonly revision: string | null;
  readonly version: number | null;
}

export interface TransactListOptions extends KeyBounds, Pick<ListOptions, 'limit' | 'reverse' | 'keysOnly'> {}

/** Reads and writes keys within `transact()`. Writes take effect at the commit, but later reads see them at once. */
export interface TransactScope {
  /** Reads a key. Returns null if it does not exist. */
  get(key: KeyInput): Promise<TransactValue | null>;
  getJson<T = unknown>(key: KeyInput, options?: ParseOptions<T>): Promise<TransactValue<T> | null>;
  /**
   * Reads a range. The function runs again if a key is added to it, changed or removed before the commit.
   * @param options with `limit`, only the keys up to the last one that is read are checked
   * @throws QuorateError `invalid_body` if the transaction's ranges exceed 100,000 keys or 128 pages
   * @example const [oldest] = await tx.list({ prefix: '{jobs}/', limit: 1 });
   */
  list(options?: TransactListOptions): Promise<TransactItem[]>;
  listJson<T = unknown>(options?: Omit<TransactListOptions, 'keysOnly'> & ParseOptions<T>): Promise<TransactItem<T>[]>;
  /**
   * Returns the number of keys that `list` would return, and is checked in the same way.
   * @example if ((await tx.count({ prefix: 'logins/{ada}/' })) < 3) tx.put(`logins/{ada}/${id}`, '');
   */
  count(options?: TransactListOptions): Promise<number>;
  /**
   * Writes a key. After the function has read or listed that key, it keeps its expiry or lease unless `options` set
   * one; `ttl: 'none'` removes them. A key that was not read is replaced entirely, as by `client.put()`.
   */
  put(key: KeyInput, value: ValueInput, options?: ValueOptions): void;
  putJson<T>(key: KeyInput, value: T, options?: ValueOptions): void;
  delete(key: KeyInput): void;
  /**
   * Adds to a counter. If the key is only incremented, however often, nothing is read and so nothing conflicts. If a
   * result is outside `min` and `max`, `transact()` throws `out_of_range` and applies nothing.
   */
  incr(key: KeyInput, by?: number | bigint, options?: CounterOptions): void;
  /** Sets or removes the expiry if the key exists. */
  touch(key: KeyInput, expiry: NewExpiry): void;
  /**
   * Adds an entry to a log. This reads nothing and so causes no conflict. To learn the position, read the key `log`
   * afterwards; the function then runs again if another append commits first.
   */
  append(log: KeyInput, value: ValueInput, options?: EntryOptions): void;
  appendJson<T>(log: KeyInput, value: T, options?: EntryOptions): void;
}
