/** A storage adapter for Keyv 5 (https://keyv.org). It does not import Keyv, so the client does not depend on it. */
import { QuorateClient } from './quorate-client.ts';
import type { QuorateClientOptions } from './types.ts';

/**
 * Stores Keyv's entries under `keyv/NAMESPACE/`, so that `clear()` affects no other key. Keyv's methods for many keys
 * make concurrent calls, which the client coalesces.
 * @example const cache = new Keyv(new KeyvQuorate({ endpoints: ['http://127.0.0.1:7001'] }));
 */
export class KeyvQuorate {
  /** Keyv offers `iterator()` only for the dialects on its own list. */
  readonly opts = { dialect: 'etcd' };
  /** Set by Keyv. */
  namespace?: string | undefined;
  readonly #client: QuorateClient;
  readonly #ownsClient: boolean;

  /** @param client a client to share, or the options of a new one, which `disconnect()` closes */
  constructor(client: QuorateClient | QuorateClientOptions) {
    this.#client = client instanceof QuorateClient ? client : new QuorateClient(client);
    this.#ownsClient = this.#client !== client;
  }

  async get<Value>(key: string): Promise<Value | undefined> {
    return (await this.#client.get(this.#prefix() + key))?.value.toString() as Value | undefined;
  }

  /** In Keyv, a TTL of 0 means no expiry and a negative one means already expired. */
  async set(key: string, value: string, ttlMs?: number): Promise<void> {
    await this.#client.put(this.#prefix() + key, value, { ttlMs: ttlMs ? Math.max(1, ttlMs) : undefined });
  }

  async delete(key: string): Promise<boolean> {
    return (await this.#client.delete(this.#prefix() + key)) !== null;
  }

  async clear(): Promise<void> {
    await this.#client.deletePrefix(this.#prefix());
  }

  async *iterator(namespace = this.namespace): AsyncGenerator<[key: string, value: string], void> {
    const prefix = this.#prefix(namespace);
    for await (const { key, value } of this.#client.list({ prefix, atomic: false }))
      yield [`${key}`.slice(prefix.length), `${value}`];
  }

  async disconnect(): Promise<void> {
    if (this.#ownsClient) this.#client.close();
  }

  /** Keyv subscribes to connection errors. There are none: each call reports its own failure. */
  on(): this {
    return this;
  }

  #prefix(namespace = this.namespace): string {
    return `keyv/${encodeURIComponent(namespace ?? '')}/`;
  }
}
