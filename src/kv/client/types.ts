/** Options and results of `QuorateClient`. */
import type { Consistency } from '../api/index.ts';
import type { Duration, KeyInput, LeaseInput, TtlOptions } from './arguments.ts';
import type { ClientClock, ClientRandom } from './system-ports.ts';
import type { HttpSend } from './transport/http-send.ts';

export interface QuorateClientOptions {
  /** Base URLs of one or more nodes, such as `http://127.0.0.1:7001`. Other nodes are discovered. */
  readonly endpoints: readonly string[];
  /**
   * PEM certificates of the CAs to trust for `https` endpoints, instead of the public ones. Not for browsers. A function
   * is called for each new connection, so that the CA can be replaced.
   */
  readonly ca?: string | Uint8Array | (() => string | Uint8Array) | undefined;
  /**
   * The bearer token to send with every request. Surrounding white space is ignored. A function is called at the start,
   * and again when a node rejects the token, so that the token can be rotated. Leases and locks outlive a rotation.
   * @example token: () => readFileSync('shop.token', 'utf8')
   */
  readonly token?: string | (() => string) | undefined;
  /** Use only the cluster with this id. Default: the one that most endpoints belong to. */
  readonly clusterId?: string | undefined;
  /** Move to another cluster that has replaced this one at the endpoints. Default: true, unless `clusterId` is set. */
  readonly followRestore?: boolean;
  /** Deadline per call, including retries. Default 10 s. At most 300 s, since idempotency records last 10 minutes. */
  readonly timeoutMs?: number;
  /** Fail early after two rounds of failed connections to all known nodes. For interactive tools. Default false. */
  readonly failFast?: boolean;
  /** HTTP transport. Default: axios with keep-alive. */
  readonly send?: HttpSend;
  /** Default: the system clock. */
  readonly clock?: ClientClock;
  /** Source of jitter and idempotency keys. Default: `Math.random` and Web Crypto respectively. */
  readonly random?: ClientRandom;
  /**
   * Cache the shard map and send requests directly to leaders. Default true. With `fallback`, requests go to the
   * endpoints, and to other nodes of the cluster only after all endpoints have failed.
   */
  readonly direct?: boolean | 'fallback';
  /** Send concurrent calls as batches. Default true. */
  readonly coalesce?: boolean;
}

export interface CallOptions {
  /** Deadline of this call, including retries. Default: the client's. */
  readonly timeoutMs?: number | undefined;
  /** Makes the call reject with the signal's reason. A write that was already sent may still be applied. */
  readonly signal?: AbortSignal | undefined;
}

export interface ReadOptions extends CallOptions {
  /** Default `linearizable`. */
  readonly consistency?: Consistency | undefined;
  /** Maximum staleness. Requires `consistency: 'stale'`. */
  readonly maxStalenessMs?: number | undefined;
}

export interface IdempotentOptions extends CallOptions {
  /** Deduplicates retries. 1 to 128 visible ASCII characters, or false to disable. Default: random. */
  readonly idempotencyKey?: string | false | undefined;
}

export interface TouchOptions extends IdempotentOptions {
  /** Write only if the key has this revision, or with `*` if it exists. */
  readonly ifMatch?: string | undefined;
}

export interface WriteOptions extends TouchOptions {
  /** Write only if the key does not exist. */
  readonly ifNoneMatch?: '*' | undefined;
}

/** At most one of these may be given. In a put, `ttl` may also be `keep`, or `none`, which is its default. */
export interface ExpiryOptions extends TtlOptions {
  /** When the key expires, as a date or in Unix milliseconds. */
  readonly expiresAt?: Date | number | undefined;
}

/** What `touch` sets: a duration such as `90s`, `none`, a date, or an option such as `{ ttlMs: 1500 }`. */
export type NewExpiry = Duration | Date | ExpiryOptions;

/** The expiry applies only if the increment creates the key. */
export interface CounterOptions extends ExpiryOptions {
  /** Fail with `out_of_range`, and change nothing, if the result would be lower. */
  readonly min?: number | bigint | undefined;
  /** Fail with `out_of_range`, and change nothing, if the result would be higher. */
  readonly max?: number | bigint | undefined;
}

export interface IncrOptions extends CounterOptions, IdempotentOptions {}

export interface ValueOptions extends ExpiryOptions {
  /** Deletes the key when this lease ends. Cannot be combined with another expiry. */
  readonly lease?: LeaseInput | undefined;
  /** Default `application/octet-stream`. */
  readonly contentType?: string | undefined;
}

export interface CopyOptions {
  /**
   * For tools: copies an entry or the counter of a log, with the `logStamp` that it had in a list. The put
   * fails with `precondition_failed` if the log has that record, which an earlier attempt may have stored.
   */
  readonly logStamp?: string | undefined;
}

export interface PutOptions extends ValueOptions, WriteOptions {}

/** The expiry and the content type of a log's entry. */
export interface EntryOptions extends Omit<ValueOptions, 'lease'> {}

/** `ifMatch` and `ifNoneMatch` apply to the log's counter. */
export interface AppendOptions extends EntryOptions, WriteOptions {}

/** By default, an update keeps the key's expiry and its content type. */
export interface UpdateOptions extends ValueOptions, CallOptions {}

export interface ParseOptions<T> {
  /** Validates the stored JSON and determines its type, like the `parse` of a Zod schema. */
  readonly parse?: ((json: unknown) => T) | undefined;
}

export interface DeleteResult {
  /** Decimal digits; larger than every earlier revision of the key. */
  readonly revision: string;
}

export interface WriteResult extends DeleteResult {
  /** The number of writes since the key was created. */
  readonly version: number;
}

export interface PutResult extends WriteResult {
  readonly created: boolean;
  readonly shard: string;
}

export interface IncrResult extends WriteResult {
  readonly value: bigint;
  /** The TTL that remained at the increment, or null if the key does not expire. */
  readonly expiresInMs: number | null;
}

export interface UpdateResult<T> extends PutResult {
  /** The value that was stored. */
  readonly value: T;
}

/** The result of each operation on one key. Null means that the key does not exist. */
export interface OperationResults {
  readonly get: GetResult | null;
  readonly put: PutResult;
  readonly delete: DeleteResult | null;
  readonly incr: IncrResult;
  readonly touch: WriteResult | null;
  readonly append: AppendResult;
}

export interface AppendResult {
  /** A decimal string, from 1. */
  readonly position: string;
  /** The key of the entry. */
  readonly key: Buffer;
  /** The revision of the entry and of the counter, so the `ifMatch` of the next append can name it. */
  readonly revision: string;
}

export interface GetResult<T = Buffer> {
  readonly value: T;
  readonly contentType: string;
  readonly revision: string;
  readonly version: number;
  readonly shard: string;
  /** Null if the key does not expire. */
  readonly expiresInMs: number | null;
  /** The id of the key's lease, if it has one. Such a key has no expiry of its own. */
  readonly lease?: string;
}

export interface ProgressOptions {
  /** Called after each request of a call, with the number of keys so far. */
  readonly onProgress?: ((keys: number) => void) | undefined;
}

export interface CountOptions extends ReadOptions {
  readonly prefix?: KeyInput | undefined;
  /** Inclusive. */
  readonly start?: KeyInput | undefined;
  /** Exclusive. */
  readonly end?: KeyInput | undefined;
  /** Whether each page is the state at one instant. Default: true, except for session and stale reads. */
  readonly atomic?: boolean | undefined;
  /** Read all pages at one instant. Fails with `snapshot_expired` if a node that holds the snapshot is lost. */
  readonly snapshot?: boolean | undefined;
}

export interface ListOptions extends CountOptions {
  /** Descending order. */
  readonly reverse?: boolean | undefined;
  /** The most keys to return in total, at least 1. Default: all. */
  readonly limit?: number | undefined;
  /**
   * The most keys per request, from 1 to 1,000. Default: `limit` up to 1,000, or 100 without one. `list()` and
   * `listJson()` take 1,000 after the first page.
   */
  readonly pageSize?: number | undefined;
  readonly keysOnly?: boolean | undefined;
  /** Continue after the page that returned this cursor. Null starts at the first page. */
  readonly cursor?: string | null | undefined;
}

export interface PageOptions {
  /** Also return the page's fingerprint, for `txn().ifFingerprint()`. */
  readonly fingerprint?: boolean | undefined;
  /** Return folders, in `prefixes`, in place of the keys that have this after the prefix. */
  readonly delimiter?: KeyInput | undefined;
}

export interface ListJsonOptions<T> extends Omit<ListOptions, 'keysOnly'>, ParseOptions<T> {}

export interface ListedKey<T = Buffer | null> {
  readonly key: Buffer;
  /** Null with `keysOnly`. */
  readonly value: T;
  readonly revision: string;
  readonly version: number;
  readonly contentType: string | null;
  readonly expiresInMs: number | null;
  /** The id of the key's lease, if it has one. Such a key has no expiry of its own. */
  readonly lease?: string;
  /** Set for an entry or the counter of a log. A tool that copies the key passes it to a put in a batch. */
  readonly logStamp?: string;
}

export interface ListedPage<T = Buffer | null> {
  readonly items: readonly ListedKey<T>[];
  /** With a `delimiter`: the distinct folders, each up to and including the delimiter. They count towards the limit. */
  readonly prefixes?: readonly Buffer[];
  /** Cursor of the next page, or null on the last page. */
  readonly cursor: string | null;
  /** If requested: stands for the keys and revisions from the page's start to its cursor, or to the end of the range. */
  readonly fingerprint?: string;
}
