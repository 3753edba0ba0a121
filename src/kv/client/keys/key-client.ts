/** The client's methods for reading, writing and listing keys. */

import type { OpName } from '../../api/index.ts';
import { AdminClient } from '../admin/admin-client.ts';
import {
  CALL_OPTIONS,
  checkedKey,
  checkOptions,
  checkType,
  FUNCTION,
  type KeyInput,
  type ValueInput,
} from '../arguments.ts';
import type { ClientContext } from '../context.ts';
import type {
  CallOptions,
  CountOptions,
  DeleteResult,
  GetResult,
  IncrOptions,
  IncrResult,
  ListedKey,
  ListedPage,
  ListJsonOptions,
  ListOptions,
  NewExpiry,
  PageOptions,
  ParseOptions,
  ProgressOptions,
  PutOptions,
  PutResult,
  ReadOptions,
  TouchOptions,
  WriteOptions,
  WriteResult,
} from '../types.ts';
import { type BatchOperation, type BatchResults, runBatch } from './batch.ts';
import { asJson, decodeItem, decodeJson, decodePages, encodeJson } from './json.ts';
import { KeyCalls, PUT_OPTIONS, READ_OPTIONS } from './key-calls.ts';
import { checkJsonRead } from './lock-keys.ts';
import {
  BOUNDS,
  checkListOptions,
  count,
  deleteRange,
  fetchPage,
  fetchPages,
  flatten,
  type KeyBounds,
  LIST_JSON_OPTIONS,
  LIST_OPTIONS,
  SINGLE_PAGE_OPTIONS,
} from './ranges.ts';
import { type View, withView } from './view.ts';

/** The basic data methods of `QuorateClient`, on which updates, watches and locks are built. */
export class KeyClient implements Record<Exclude<OpName, 'append'>, unknown> {
  /** Inspects and manages the cluster: shards, nodes, settings, roles and tokens. */
  readonly admin: AdminClient;
  readonly #context: ClientContext;
  readonly #calls: KeyCalls;

  constructor(context: ClientContext) {
    this.admin = new AdminClient(context);
    this.#context = context;
    this.#calls = new KeyCalls(context);
  }

  /**
   * Writes a key, replacing its value and expiry. Resolves once a majority of replicas has synced the write.
   * @param key 1 to 1,024 bytes; a string is encoded as UTF-8
   * @param value bytes, or a string to store as UTF-8
   * @param options TTL, content type, conditions and idempotency key
   * @throws QuorateError `precondition_failed` if a condition does not hold
   * @throws OutcomeUnknown if the write may have been applied
   * @example const { revision } = await client.put('users/42', 'Ada', { ttl: '30d' });
   */
  async put(key: KeyInput, value: ValueInput, options: PutOptions = {}): Promise<PutResult> {
    return this.#calls.put(key, value, options)();
  }

  /**
   * Like `put()`, but stores the value as JSON.
   * @throws TypeError if the value has no JSON form, like `undefined`
   * @example await client.putJson('users/42', { name: 'Ada' });
   */
  async putJson<T>(key: KeyInput, value: T, options: PutOptions = {}): Promise<PutResult> {
    checkOptions(options, PUT_OPTIONS);
    return this.put(key, encodeJson(value), asJson(options));
  }

  /**
   * Reads a key. Returns null if it does not exist.
   * @param key 1 to 1,024 bytes; a string is encoded as UTF-8
   * @param options read consistency; linearizable by default
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const name = (await client.get('users/42'))?.value.toString();
   */
  async get(key: KeyInput, options: ReadOptions = {}): Promise<GetResult | null> {
    return this.#calls.get(key, options)();
  }

  /**
   * Like `get()`, but parses the value as JSON.
   * @throws SyntaxError if the value is not JSON
   * @throws QuorateError `conflict` if the key is a lock that this client holds
   * @example const name = (await client.getJson<User>('users/42'))?.value.name;
   */
  async getJson<T = unknown>(key: KeyInput, options: ReadOptions & ParseOptions<T> = {}): Promise<GetResult<T> | null> {
    checkOptions(options, { parse: FUNCTION, ...READ_OPTIONS });
    const { parse, ...readOptions } = options;
    const found = await this.get(key, readOptions);
    checkJsonRead(this.#context, checkedKey(key));
    return found && { ...found, value: decodeJson(key, found.value, parse) };
  }

  /**
   * Deletes a key. Returns the revision of the deletion, or null if the key did not exist.
   * @param key 1 to 1,024 bytes; a string is encoded as UTF-8
   * @param options conditions and idempotency key
   * @throws QuorateError `precondition_failed` if a condition does not hold
   * @throws OutcomeUnknown if the deletion may have been applied
   * @example await client.delete('users/42', { ifMatch: revision });
   */
  async delete(key: KeyInput, options: WriteOptions = {}): Promise<DeleteResult | null> {
    return this.#calls.delete(key, options)();
  }

  /**
   * Atomically adds to a counter, which is stored as a decimal 64-bit integer. A missing key counts as 0.
   * @param by may be negative
   * @throws QuorateError `not_a_number` if the value is not such an integer, or would overflow
   * @throws QuorateError `out_of_range` if the result would be below `options.min` or above `options.max`
   * @example const { value, expiresInMs } = await client.incr(`requests/${address}`, 1, { ttl: '1m' });
   */
  async incr(key: KeyInput, by: number | bigint = 1, options: IncrOptions = {}): Promise<IncrResult> {
    return this.#calls.incr(key, by, options)();
  }

  /**
   * Sets or removes the expiry, and keeps the value. Returns null if the key does not exist.
   * @param expiry a duration such as `90s`, milliseconds as `{ ttlMs }`, the date of expiry, or `none`
   * @throws QuorateError `precondition_failed` if `ifMatch` does not hold
   * @example await client.touch(`logins/${id}`, '30m');
   */
  async touch(key: KeyInput, expiry: NewExpiry, options: TouchOptions = {}): Promise<WriteResult | null> {
    return this.#calls.touch(key, expiry, options)();
  }

  /**
   * Runs any number of independent operations; those on one key run in order. Not atomic: each succeeds or fails on
   * its own, and is reported as by `Promise.allSettled`. Puts with a `logStamp` run after all others, in order.
   * @param options the timeout applies per operation
   * @example const [user, hits] = await client.batch([{ op: 'get', key: 'users/42' }, { op: 'incr', key: 'hits' }]);
   */
  batch<const Ops extends readonly BatchOperation[]>(ops: Ops, options: CallOptions = {}): Promise<BatchResults<Ops>> {
    return runBatch(this.#calls, ops, options) as Promise<BatchResults<Ops>>;
  }

  /**
   * Deletes all keys with a prefix and returns their number, which can be too low after a retry. Not atomic: after an
   * error, some keys may be gone.
   * @param prefix must not be empty
   * @param options the timeout applies per request
   * @throws QuorateError `lock_held` if the prefix covers held locks, after all other keys have been deleted
   * @throws QuorateError `read_only` if the prefix overlaps that of a mirror which has not been promoted
   * @example await client.deletePrefix('cache/');
   */
  async deletePrefix(prefix: KeyInput, options: CallOptions & ProgressOptions = {}): Promise<number> {
    return this.deleteRange({ prefix: checkedKey(prefix, 'prefix') }, options);
  }

  /**
   * Like `deletePrefix()`, for the keys from `start` up to, but not including, `end`.
   * @param range needs a prefix or both bounds, and none may be empty. With a prefix, the bounds narrow it.
   * @example await client.deleteRange({ prefix: 'samples/', end: 'samples/2030-01' });
   */
  deleteRange(range: KeyBounds, options: CallOptions & ProgressOptions = {}): Promise<number> {
    return deleteRange(this.#context, range, options);
  }

  /**
   * Returns one page of keys in byte order, as they were at one instant. A page may be short or empty; only a null
   * cursor marks the end.
   * @param options key range, page size, the cursor of the previous page, and a delimiter to list folders
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { items, cursor } = await client.listPage({ prefix: 'users/', pageSize: 50 });
   */
  async listPage(options: ListOptions & PageOptions = {}): Promise<ListedPage> {
    checkListOptions(options, { ...LIST_OPTIONS, ...SINGLE_PAGE_OPTIONS });
    return fetchPage(this.#context, options);
  }

  /**
   * Like `list()`, but yields one page at a time.
   * @param options key range, total limit, page size and consistency
   * @throws QuorateError if a page cannot be fetched
   * @example for await (const items of client.listPages({ pageSize: 1000 })) console.log(items.length);
   */
  listPages(options: ListOptions = {}): AsyncGenerator<readonly ListedKey[], void, void> {
    checkListOptions(options);
    return fetchPages(this.#context, options);
  }

  /**
   * Iterates over keys in byte order. Each page is the state at one instant, and a key that exists throughout appears
   * exactly once. With `snapshot: true`, all pages are of the same instant.
   * Within `transact()`, use `tx.list()`: the commit does not check this call.
   * @param options key range, total limit, page size and consistency; the timeout applies per page
   * @throws QuorateError if a page cannot be fetched
   * @example for await (const { key } of client.list({ prefix: 'users/', limit: 20 })) console.log(key.toString());
   */
  list(options: ListOptions = {}): AsyncGenerator<ListedKey, void, void> {
    checkListOptions(options);
    return flatten(fetchPages(this.#context, options, true));
  }

  /**
   * Like `list()`, but parses the values as JSON.
   * @throws SyntaxError if a value is not JSON
   * @example for await (const { value } of client.listJson<User>({ prefix: 'users/' })) console.log(value.name);
   */
  listJson<T = unknown>(options: ListJsonOptions<T> = {}): AsyncGenerator<ListedKey<T>, void, void> {
    checkListOptions(options, LIST_JSON_OPTIONS);
    return flatten(decodePages(fetchPages(this.#context, options, true), options));
  }

  /** Like `listPages()`, but parses the values as `listJson()` does. */
  listPagesJson<T = unknown>(options: ListJsonOptions<T> = {}): AsyncGenerator<readonly ListedKey<T>[], void, void> {
    checkListOptions(options, LIST_JSON_OPTIONS);
    return decodePages(fetchPages(this.#context, options), options);
  }

  /** Like `listPage()`, but parses the values as `listJson()` does. */
  async listPageJson<T = unknown>(options: ListJsonOptions<T> & PageOptions = {}): Promise<ListedPage<T>> {
    checkListOptions(options, { ...LIST_JSON_OPTIONS, ...SINGLE_PAGE_OPTIONS });
    const page = await fetchPage(this.#context, options);
    return { ...page, items: page.items.map((item) => decodeItem(item, options)) };
  }

  /**
   * Counts the keys of a range, with one request per 60,000 keys or so. Each request sees its part at one instant,
   * and with `snapshot: true` all see the same instant.
   * Within `transact()`, use `tx.count()`: the commit does not check this call.
   * @param options key range and consistency; the timeout applies per request
   * @throws QuorateError if a part cannot be counted
   * @example const users = await client.count({ prefix: 'users/' });
   */
  count(options: CountOptions & ProgressOptions = {}): Promise<number> {
    return count(this.#context, options);
  }

  /**
   * Runs `work` with a view of a range as it is now, and returns its result. The view does not change, and ends with `work`.
   * @param range `{ prefix }`, `{ start, end }`, or `{}` for all keys that the token may read
   * @param options the timeout applies per request
   * @throws QuorateError `snapshot_expired` if a node that holds the view is lost, or after an hour
   * @example const gap = await client.view({ prefix: 'shop/' }, async (view) =>
   *   (await view.count({ prefix: 'shop/users/' })) - (await view.count({ prefix: 'shop/emails/' })));
   */
  async view<T>(range: KeyBounds, work: (view: View) => T | Promise<T>, options: CallOptions = {}): Promise<T> {
    checkType('range', range, ['Object'], '; write { prefix } or { start, end }');
    checkOptions(range, BOUNDS);
    checkType('work', work, FUNCTION);
    checkOptions(options, CALL_OPTIONS);
    return withView(this.#context, range, work, options);
  }
}
