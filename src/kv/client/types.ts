/** Options and results of `QuorateClient`. */
import type { Consistency } from '../api/index.js';
import type { KeyInput } from './key-path.js';
import type { ClientClock, ClientRandom } from './system-ports.js';
import type { HttpSend } from './transport/http-send.js';

export interface QuorateClientOptions {
  /** Base URLs of one or more nodes, such as `http://127.0.0.1:7001`. Other nodes are discovered. */
  readonly endpoints: readonly string[];
  /** Deadline per call, including retries. Default 10 s. At most 300 s, since idempotency records last 10 minutes. */
  readonly timeoutMs?: number;
  /** Fail early after two rounds of failed connections to all known nodes. For interactive tools. Default false. */
  readonly failFast?: boolean;
  /** HTTP transport. Default: axios with keep-alive. */
  readonly send?: HttpSend;
  /** Default: the system clock. */
  readonly clock?: ClientClock;
  /** Source of jitter and idempotency keys. Default: `Math.random` and `node:crypto` respectively. */
  readonly random?: ClientRandom;
  /** Cache the shard map and send requests directly to leaders. Default true. */
  readonly direct?: boolean;
}

export interface CallOptions {
  readonly timeoutMs?: number | undefined;
}

export interface ReadOptions extends CallOptions {
  /** Default `linearizable`. */
  readonly consistency?: Consistency | undefined;
  /** Maximum staleness. Requires `consistency: 'stale'`. */
  readonly maxStalenessMs?: number | undefined;
}

export interface WriteOptions extends CallOptions {
  /** Write only if the key has this revision, or with `*` if it exists. */
  readonly ifMatch?: string | undefined;
  /** Write only if the key does not exist. */
  readonly ifNoneMatch?: '*' | undefined;
  /** Deduplicates retries. 1 to 128 visible ASCII characters, or false to disable. Default: random. */
  readonly idempotencyKey?: string | false | undefined;
}

export interface PutOptions extends WriteOptions {
  /** Milliseconds, or a duration such as `90s`. Default: no expiry. */
  readonly ttl?: number | string | undefined;
  /** Default `application/octet-stream`. */
  readonly contentType?: string | undefined;
}

export interface PutResult {
  readonly created: boolean;
  /** Decimal digits; larger than every earlier revision of the key. */
  readonly revision: string;
  readonly version: number;
  readonly shard: string;
}

export interface GetResult {
  readonly value: Buffer;
  readonly contentType: string;
  readonly revision: string;
  readonly version: number;
  readonly shard: string;
  /** Null if the key does not expire. */
  readonly expiresInMs: number | null;
}

export interface ListOptions extends ReadOptions {
  readonly prefix?: KeyInput | undefined;
  /** Inclusive. */
  readonly start?: KeyInput | undefined;
  /** Exclusive. */
  readonly end?: KeyInput | undefined;
  /** Page size: 1 to 1,000, default 100. */
  readonly limit?: number | undefined;
  readonly keysOnly?: boolean | undefined;
}

export interface ListedKey {
  readonly key: Buffer;
  /** Null with `keysOnly`. */
  readonly value: Buffer | null;
  readonly revision: string;
  readonly version: number;
  readonly contentType: string | null;
  readonly expiresInMs: number | null;
}

export interface ListedPage {
  readonly items: readonly ListedKey[];
  /** Cursor of the next page, or null on the last page. */
  readonly cursor: string | null;
}
