/** The keys of one run of `quorate bench`, and its random requests on them. */
import { containsSlot, parseSlots } from '../../../shardctrl/model/slot-ranges.ts';
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import type { ClientRandom, QuorateClient } from '../../client/index.ts';
import { BulkWriter } from '../import/bulk-writer.ts';
import type { HttpPool } from './http-pool.ts';

/** Relative weights of the kinds of request. At least one is positive. */
export type Mix = Readonly<Record<'reads' | 'writes' | 'transfers', number>>;

export interface WorkloadOptions {
  /** Must be unique to the run. */
  readonly prefix: string;
  /** At least 3 if the mix has transfers: two accounts, and a key for the other requests. */
  readonly keys: number;
  readonly valueBytes: number;
  readonly mix: Mix;
}

/** Values are slices of a text that is far larger than a storage block, so that they do not compress well. */
const VALUE_POOL_BYTES = 1024 * 1024;
/** Ends the search for an account in another shard, since one shard may hold all accounts. */
const MAX_ACCOUNT_DRAWS = 16;

export class Workload {
  readonly #options: WorkloadOptions;
  readonly #random: ClientRandom;
  readonly #shardOf: (key: string) => number;
  readonly #totalWeight: number;
  /** The keys below this index are counters for transfers. Reads and writes use the others. */
  readonly #accounts: number;
  readonly #valuePool: string;

  /** @param shards the slots of each shard, as in `GET /v1/routing` */
  constructor(options: WorkloadOptions, shards: readonly { readonly slots: string }[], random: ClientRandom) {
    const { keys, mix, valueBytes } = options;
    this.#options = options;
    this.#random = random;
    const owned = shards.map(({ slots }) => parseSlots(slots)).map((parsed) => (parsed.ok ? parsed.slots : []));
    this.#shardOf = (key) => {
      const slot = slotOfKey(Buffer.from(key));
      return owned.findIndex((slots) => containsSlot(slots, slot));
    };
    this.#totalWeight = mix.reads + mix.writes + mix.transfers;
    this.#accounts = mix.transfers === 0 ? 0 : Math.max(2, Math.floor((keys * mix.transfers) / this.#totalWeight));
    const noise = new Uint32Array(Math.ceil((VALUE_POOL_BYTES + valueBytes) / 5));
    for (let i = 0; i < noise.length; i++) noise[i] = this.#below(2 ** 32);
    this.#valuePool = Buffer.from(noise.buffer).toString('base64url');
  }

  /**
   * Creates the keys in batches. Stops early if `signal` aborts, and never settles with a batch in flight.
   * @param onStored is called for each key that was stored
   * @throws QuorateError for the first key that could not be stored
   */
  async load(client: QuorateClient, signal: AbortSignal, onStored: () => void): Promise<void> {
    const writer = new BulkWriter(client, { onResult: onStored });
    for (let index = 0; index < this.#options.keys; index++) {
      if (signal.aborted) return;
      const value = Buffer.from(index < this.#accounts ? '0' : this.#value());
      await writer.add({ key: Buffer.from(this.#key(index)), value, contentType: null, expiresInMs: null });
    }
    await writer.flush();
  }

  /**
   * Sends one random request. Every write requires that its keys exist. Otherwise a write that is delayed, for example
   * in a paused node, could create a key again after the run has deleted it.
   * @throws if the request fails or a key is missing
   */
  async request(pool: Pick<HttpPool, 'send'>): Promise<void> {
    const { keys, mix } = this.#options;
    const draw = this.#below(this.#totalWeight);
    if (draw < mix.transfers) return this.#transfer(pool);
    const path = `/v1/kv/${this.#key(this.#accounts + this.#below(keys - this.#accounts))}`;
    const isWrite = draw < mix.transfers + mix.writes;
    await pool.send(
      isWrite ? { method: 'PUT', path, headers: { 'if-match': '*' }, body: this.#value() } : { method: 'GET', path },
    );
  }

  async #transfer(pool: Pick<HttpPool, 'send'>): Promise<void> {
    const index = this.#below(this.#accounts);
    const from = this.#key(index);
    const drawOther = () => this.#key((index + 1 + this.#below(this.#accounts - 1)) % this.#accounts);
    const shard = this.#shardOf(from);
    let to = drawOther();
    for (let draws = 1; draws < MAX_ACCOUNT_DRAWS && this.#shardOf(to) === shard; draws++) to = drawOther();
    const body = JSON.stringify({
      compare: [from, to].map((key) => ({ key, exists: true })),
      success: [
        { op: 'incr', key: from, by: -1 },
        { op: 'incr', key: to, by: 1 },
      ],
    });
    const response = await pool.send({ method: 'POST', path: '/v1/txn', body });
    if (response.includes('"succeeded":false')) throw new Error(`key ${from} or ${to} does not exist`);
  }

  #below(limit: number): number {
    return Math.floor(this.#random.next() * limit);
  }

  #key(index: number): string {
    return `${this.#options.prefix}${index < this.#accounts ? 'accounts' : 'items'}/${index}`;
  }

  #value(): string {
    const start = this.#below(VALUE_POOL_BYTES);
    return this.#valuePool.slice(start, start + this.#options.valueBytes);
  }
}
