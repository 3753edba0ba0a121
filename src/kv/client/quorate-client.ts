/** The public client. Builds requests and decodes responses; `RetryingCaller` sends them. */

import { AdminClient } from './admin/admin-client.js';
import { LeaderDirectory } from './calls/leader-directory.js';
import { type Call, RetryingCaller, type RetrySafety } from './calls/retrying-caller.js';
import { QuorateError } from './errors.js';
import { checkHeaderValues } from './header-values.js';
import { encodeBytes, encodeKeyPath, type KeyInput, keyBytes } from './key-path.js';
import { readDeleted, readFound, readPage, readStored } from './responses.js';
import { newIdempotencyKey, systemClock, systemRandom } from './system-ports.js';
import { type AxiosSend, createAxiosSend } from './transport/axios-send.js';
import type {
  CallOptions,
  GetResult,
  ListedKey,
  ListedPage,
  ListOptions,
  PutOptions,
  PutResult,
  QuorateClientOptions,
  ReadOptions,
  WriteOptions,
} from './types.js';

const TIMEOUT_MS_DEFAULT = 10_000;

function checkEndpoint(endpoint: string): string {
  if (!/^https?:\/\/[^/]/.test(endpoint) || !URL.canParse(endpoint)) {
    throw new RangeError(`invalid endpoint ${JSON.stringify(endpoint)} (example: http://127.0.0.1:7001)`);
  }
  return endpoint.replace(/\/+$/, '');
}

function readQuery({ consistency, maxStalenessMs }: ReadOptions): string[] {
  return [
    ...(consistency === undefined ? [] : [`consistency=${consistency}`]),
    ...(maxStalenessMs === undefined ? [] : [`max_staleness=${maxStalenessMs}ms`]),
  ];
}

/**
 * A client for a Quorate cluster. Routes requests to shard leaders and retries them when that is safe.
 * Any call can throw `QuorateError`, and any call that changes something can throw `OutcomeUnknown`.
 */
export class QuorateClient extends AdminClient {
  readonly #options: QuorateClientOptions;
  readonly #caller: RetryingCaller;
  readonly #ownSend: AxiosSend | null;

  /**
   * Creates a client. Connections are opened on first use.
   * @param options endpoints and defaults for all calls
   * @throws RangeError if `endpoints` is empty or contains an invalid URL
   * @example const client = new QuorateClient({ endpoints: ['http://127.0.0.1:7001'] });
   */
  constructor(options: QuorateClientOptions) {
    if (options.endpoints.length === 0) throw new RangeError('endpoints: must not be empty');
    const clock = options.clock ?? systemClock;
    const random = options.random ?? systemRandom;
    const directory = new LeaderDirectory({
      endpoints: [...new Set(options.endpoints.map(checkEndpoint))],
      nowMs: () => clock.monotonicMs(),
      random: () => random.next(),
      direct: options.direct ?? true,
    });
    const ownSend = options.send === undefined ? createAxiosSend() : null;
    const send = options.send ?? ownSend?.send;
    if (send === undefined) throw new Error('invariant: send is set');
    const caller = new RetryingCaller({
      send,
      clock,
      random,
      directory,
      timeoutMs: options.timeoutMs ?? TIMEOUT_MS_DEFAULT,
      failFast: options.failFast ?? false,
    });
    super(caller);
    this.#options = options;
    this.#caller = caller;
    this.#ownSend = ownSend;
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
  async put(key: KeyInput, value: string | Uint8Array, options: PutOptions = {}): Promise<PutResult> {
    const { ttl, contentType } = options;
    const query = ttl === undefined ? [] : [`ttl=${typeof ttl === 'number' ? `${ttl}ms` : encodeURIComponent(ttl)}`];
    const headers = { 'Content-Type': contentType ?? 'application/octet-stream' };
    const body = typeof value === 'string' ? Buffer.from(value, 'utf8') : value;
    return readStored(await this.#write('PUT', key, options, { query, headers, body }));
  }

  /**
   * Reads a key. Returns null if it does not exist.
   * @param key 1 to 1,024 bytes; a string is encoded as UTF-8
   * @param options read consistency; linearizable by default
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const name = (await client.get('users/42'))?.value.toString();
   */
  async get(key: KeyInput, options: ReadOptions = {}): Promise<GetResult | null> {
    const { path, query, slot } = this.#locateKey(key);
    try {
      return readFound(await this.#read(path, [...query, ...readQuery(options)], options, slot));
    } catch (error) {
      if (error instanceof QuorateError && error.code === 'key_not_found') return null;
      throw error;
    }
  }

  /**
   * Deletes a key. Returns the revision of the deletion, or null if the key did not exist.
   * @param key 1 to 1,024 bytes; a string is encoded as UTF-8
   * @param options conditions and idempotency key
   * @throws QuorateError `precondition_failed` if a condition does not hold
   * @throws OutcomeUnknown if the deletion may have been applied
   * @example await client.delete('users/42', { ifMatch: revision });
   */
  async delete(key: KeyInput, options: WriteOptions = {}): Promise<{ readonly revision: string } | null> {
    try {
      return readDeleted(await this.#write('DELETE', key, options, { query: [], headers: {} }));
    } catch (error) {
      if (error instanceof QuorateError && error.code === 'key_not_found') return null;
      throw error;
    }
  }

  /**
   * Returns one page of keys in byte order. A page may be short or empty; only a null cursor marks the end.
   * @param options key range, page size and the cursor of the previous page
   * @throws QuorateError if the cluster is unavailable until the deadline
   * @example const { items, cursor } = await client.listPage({ prefix: 'users/', limit: 50 });
   */
  async listPage(options: ListOptions & { readonly cursor?: string } = {}): Promise<ListedPage> {
    const { prefix, start, end, limit, keysOnly, cursor } = options;
    const query = readQuery(options);
    for (const [name, bound] of Object.entries({ prefix, start, end })) {
      if (bound !== undefined) query.push(`${name}=${encodeBytes(keyBytes(bound))}`);
    }
    if (limit !== undefined) query.push(`limit=${limit}`);
    if (keysOnly === true) query.push('keys_only=true');
    if (cursor !== undefined) query.push(`cursor=${encodeURIComponent(cursor)}`);
    return readPage(await this.#read('/v1/kv', query, options, null));
  }

  /**
   * Like `list()`, but yields one page at a time.
   * @param options key range, page size and consistency
   * @throws QuorateError if a page cannot be fetched
   * @example for await (const items of client.listPages({ limit: 1000 })) console.log(items.length);
   */
  async *listPages(options: ListOptions = {}): AsyncGenerator<readonly ListedKey[], void, void> {
    let cursor: string | null = null;
    do {
      const page: ListedPage = await this.listPage(cursor === null ? options : { ...options, cursor });
      yield page.items;
      cursor = page.cursor;
    } while (cursor !== null);
  }

  /**
   * Iterates over keys in byte order. Not a snapshot, but a key that exists throughout appears exactly once.
   * @param options key range, page size and consistency; the timeout applies per page
   * @throws QuorateError if a page cannot be fetched
   * @example for await (const { key } of client.list({ prefix: 'users/' })) console.log(key.toString());
   */
  async *list(options: ListOptions = {}): AsyncGenerator<ListedKey, void, void> {
    for await (const items of this.listPages(options)) yield* items;
  }

  /**
   * Closes the client's connections. Await pending calls first.
   * @example client.close();
   */
  close(): void {
    this.#ownSend?.close();
  }

  #locateKey(key: KeyInput): { path: string; query: string[]; slot: number | null } {
    const bytes = keyBytes(key);
    const { path, base64url } = encodeKeyPath(bytes);
    return {
      path: `/v1/kv/${path}`,
      query: base64url ? ['enc=b64url'] : [],
      slot: this.#caller.directory.slotOf(bytes),
    };
  }

  #read(path: string, query: readonly string[], options: CallOptions, slot: number | null) {
    const timeoutMs = this.#caller.timeoutOf(options);
    return this.#caller.call({
      method: 'GET',
      path,
      query,
      headers: {},
      slot,
      safety: 'read',
      idempotencyKey: null,
      timeoutMs,
      sendTimeout: true,
    });
  }

  #write(
    method: 'PUT' | 'DELETE',
    key: KeyInput,
    options: PutOptions,
    parts: { readonly query: readonly string[]; readonly headers: Record<string, string>; readonly body?: Uint8Array },
  ) {
    checkHeaderValues(options);
    const { path, query, slot } = this.#locateKey(key);
    const { ifMatch, ifNoneMatch, idempotencyKey: given } = options;
    const idempotencyKey = given === false ? null : (given ?? newIdempotencyKey(this.#options.random));
    const headers = { ...parts.headers };
    if (ifMatch !== undefined) headers['If-Match'] = ifMatch === '*' ? '*' : `"${ifMatch}"`;
    if (ifNoneMatch !== undefined) headers['If-None-Match'] = ifNoneMatch;
    if (idempotencyKey !== null) headers['Idempotency-Key'] = idempotencyKey;
    // Only a revision makes a retry safe: "exists" and "does not exist" can become true again.
    const guarded = ifMatch !== undefined && ifMatch !== '*';
    const safety: RetrySafety = idempotencyKey !== null ? 'keyed' : guarded ? 'guarded' : 'once';
    const call: Call = {
      method,
      path,
      query: [...query, ...parts.query],
      headers,
      ...(parts.body === undefined ? {} : { body: parts.body }),
      slot,
      safety,
      idempotencyKey,
      timeoutMs: this.#caller.timeoutOf(options),
      sendTimeout: true,
    };
    return this.#caller.call(call);
  }
}
