/** A storage adapter for Keyv (https://keyv.org). It does not import Keyv, so the client does not depend on it. */
import { QuorateClient } from './quorate-client.ts';
import { systemClock } from './system-ports.ts';
import type { QuorateClientOptions } from './types.ts';

const GROUP_SIZE = 500;

/** A call's timeout starts when it is made. If all calls of a long list were made at once, the last would time out. */
async function mapInGroups<Item, Result>(
  items: readonly Item[],
  call: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let start = 0; start < items.length; start += GROUP_SIZE)
    results.push(...(await Promise.all(items.slice(start, start + GROUP_SIZE).map(call))));
  return results;
}

/**
 * Stores Keyv's entries as `keyv/NAMESPACE/NAMESPACE:KEY`, so that `clear()` affects no other key. The methods for many
 * keys make concurrent calls, which the client coalesces.
 * @example const cache = new Keyv(new KeyvQuorate({ endpoints: ['http://127.0.0.1:7001'] }));
 */
export class KeyvQuorate {
  /** Tells Keyv 6 that the adapter takes expiry times, and keeps namespaces apart itself. */
  readonly capabilities = { expires: true };
  /** Set by Keyv. The default is that of Keyv 5, whose entries Keyv 6 must find. */
  namespace?: string | undefined = 'keyv';
  readonly #client: QuorateClient;
  readonly #ownsClient: boolean;
  /** Keyv 5 passes a TTL instead of an expiry time, and adds `NAMESPACE:` to keys itself. */
  #isKeyv5 = false;

  /** @param client a client to share, or the options of a new one, which `disconnect()` closes */
  constructor(client: QuorateClient | QuorateClientOptions) {
    this.#client = client instanceof QuorateClient ? client : new QuorateClient(client);
    this.#ownsClient = this.#client !== client;
  }

  /**
   * Only Keyv 5 reads this, when it is given the adapter: it offers `iterator()` for the dialects on its own list.
   * Libraries such as cache-manager bring their own Keyv 5, and its calls cannot be told apart in another way.
   */
  get opts(): { dialect: string } {
    this.#isKeyv5 = true;
    // Keyv 5 expects other arguments and results of these methods, and does without them if they are missing.
    for (const name of ['has', 'hasMany', 'getMany', 'setMany', 'deleteMany']) Reflect.set(this, name, undefined);
    return { dialect: 'etcd' };
  }

  async get<Value>(key: string): Promise<Value | undefined> {
    return (await this.#client.get(this.#storedKey(key)))?.value.toString() as Value | undefined;
  }

  async getMany<Value>(keys: readonly string[]): Promise<(Value | undefined)[]> {
    return mapInGroups(keys, (key) => this.get<Value>(key));
  }

  async has(key: string): Promise<boolean> {
    return (await this.get(key)) !== undefined;
  }

  async hasMany(keys: readonly string[]): Promise<boolean[]> {
    return mapInGroups(keys, (key) => this.has(key));
  }

  /** @param expires when the entry expires, in Unix milliseconds */
  async set(key: string, value: string, expires?: number): Promise<boolean> {
    // The time comes from this process's clock, which may differ from the cluster's, so it is sent as a TTL.
    const ttlMs = expires === undefined || this.#isKeyv5 ? expires : expires - systemClock.wallMs();
    if (ttlMs !== undefined && ttlMs <= 0) await this.delete(key);
    else await this.#client.put(this.#storedKey(key), value, { ttlMs: ttlMs ? Math.max(1, ttlMs) : undefined });
    return true;
  }

  async setMany(entries: readonly { key: string; value: string; expires?: number }[]): Promise<void> {
    // Concurrent writes have no order, so only the last entry of each key is written.
    const latest = new Map(entries.map((entry) => [this.#storedKey(entry.key), entry]));
    await mapInGroups([...latest.values()], ({ key, value, expires }) => this.set(key, value, expires));
  }

  async delete(key: string): Promise<boolean> {
    return (await this.#client.delete(this.#storedKey(key))) !== null;
  }

  // biome-ignore lint/suspicious/noExplicitAny: the result is boolean[], which the types of Keyv 5 would reject
  async deleteMany(keys: readonly string[]): Promise<any> {
    return mapInGroups(keys, (key) => this.delete(key));
  }

  async clear(): Promise<void> {
    await this.#client.deletePrefix(this.#folder());
  }

  async *iterator(): AsyncGenerator<[key: string, value: string], void> {
    const prefix = this.#storedKey('');
    for await (const { key, value } of this.#client.list({ prefix, atomic: false })) {
      // Without its first `NAMESPACE:`, a key that begins with two would name another entry.
      const short = `${key}`.slice(prefix.length);
      yield [this.#storedKey(short) === `${key}` ? short : `${key}`.slice(this.#folder().length), `${value}`];
    }
  }

  async disconnect(): Promise<void> {
    if (this.#ownsClient) this.#client.close();
  }

  /** Keyv subscribes to connection errors. There are none: each call reports its own failure. */
  on(): this {
    return this;
  }

  #folder(): string {
    return `keyv/${encodeURIComponent(this.namespace ?? '')}/`;
  }

  /** Gives an entry the same name under both versions. Keyv 5 does not add `NAMESPACE:` to a key that begins with it. */
  #storedKey(key: string): string {
    const tag = this.namespace && !this.#isKeyv5 ? `${this.namespace}:` : '';
    return this.#folder() + (key.startsWith(tag) ? key : tag + key);
  }
}
