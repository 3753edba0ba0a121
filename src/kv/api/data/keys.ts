/** Requests that read, write and list keys, and their outcomes. */
import type { Writer } from '../auth/audited-write.ts';
import type { Allowance } from '../limits/allowance.ts';
import type { ApiError } from '../result.ts';
import type { Span } from '../telemetry/tracing.ts';
import type { CounterBounds } from './counter.ts';

/** The precondition of a write, from `If-Match` or `If-None-Match` (RFC 9110 section 13). */
export type Condition =
  | { readonly kind: 'none' }
  | { readonly kind: 'exists' }
  | { readonly kind: 'absent' }
  | { readonly kind: 'revision'; readonly revision: number };

export interface Idempotency {
  /** The caller's scope, then 1 to 128 visible ASCII characters. */
  readonly key: string;
  /** A 16-byte hash of the request. Detects reuse of the key for a different request. */
  readonly fingerprint: Uint8Array;
}

/**
 * Bounds the bytes of keys and values that a write may add. In a transaction, the bound applies to the sum over the
 * writes of a branch that have the same limit for the same prefix. See docs/design/quotas.md.
 */
export interface GrowthLimit {
  /** The length of the quota's prefix, which is a prefix of the key. */
  readonly prefixBytes: number;
  /** What is left of the quota. Negative if a disk is full, so that the write must free space. */
  readonly roomBytes: number;
}

/** The fields that every write has. */
export interface KeyWrite {
  readonly key: Uint8Array;
  readonly condition: Condition;
  readonly idempotency: Idempotency | null;
  /** Set only near a quota or on a full disk, by the node that has received the write. Needs feature level 6. */
  readonly limits?: readonly GrowthLimit[] | undefined;
}

/** When a written key expires. At most one field is set; with none, it never does. */
export interface Expiry {
  /** The time to live, or 0. */
  readonly ttlMs: number;
  /** Unix time in a request. The leader converts it, so in the log it is cluster time. */
  readonly expiresAtMs?: number;
  /** Only in a put: an existing key keeps its expiry or lease. */
  readonly keepsExpiry?: true;
}

export interface PutCommand extends KeyWrite, Expiry {
  readonly kind: 'put';
  readonly value: Uint8Array;
  readonly contentType: string;
  /** The name of the lease to attach the key to, instead of an expiry. */
  readonly lease?: string | undefined;
}

export interface DeleteCommand extends KeyWrite {
  readonly kind: 'delete';
}

/** The expiry applies only if the key is created. */
export interface IncrCommand extends KeyWrite, Expiry, CounterBounds {
  readonly kind: 'incr';
  /** A signed 64-bit integer. */
  readonly by: bigint;
}

export interface TouchCommand extends KeyWrite, Expiry {
  readonly kind: 'touch';
}

/** `key` is the log's counter, to which the condition applies. The expiry is that of the entry. See log-keys.ts. */
export interface AppendCommand extends KeyWrite, Expiry {
  readonly kind: 'append';
  readonly value: Uint8Array;
  readonly contentType: string;
  /** In a transaction, how many appends to the same log come before and after this one in its branch. */
  readonly earlier?: number;
  readonly later?: number;
  /** The Unix time at which the request arrived. Needs feature level 6. */
  readonly timeMs?: number | undefined;
}

/**
 * Marks a record as part of a log; see log-stamp.ts. Times are Unix times, or 0 for an append below feature level 6.
 * A counter has the times of the last entry.
 */
export interface LogStamp {
  readonly isCounter: boolean;
  /** The time of the append that created the counter. It tells the log from others of the same name. */
  readonly createdMs: number;
  /** The time of the entry before this one. With it, a cursor can be checked after its own entry has been trimmed. */
  readonly previousMs: number;
  readonly appendedMs: number;
  /** The latest places at which a copy of the log was continued, up to this record. See log-forks.ts. */
  readonly forks: string;
  /** Set for a counter that an append in this cluster has written. No copy of the record has it. */
  readonly isLocal?: boolean;
}

/** A put of an entry or the counter of a log, by a tool that copies the log. */
export interface CopyCommand extends KeyWrite, Expiry {
  readonly kind: 'copy';
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly stamp: LogStamp;
  /** The write is part of a mirror's transaction. It replaces the key, because the source's log may have gone back. */
  readonly isMirrored: boolean;
}

/**
 * Replaces what lies between the first `headBytes` and the last `tailBytes` of a value. Replicas do not check the size of the
 * result, so the condition must name a revision whose value the sender has read.
 */
export interface SpliceCommand extends KeyWrite {
  readonly kind: 'splice';
  readonly headBytes: number;
  readonly tailBytes: number;
  readonly middle: Uint8Array;
}

/** A key that may name a lease, or a lock that the lease may hold or wait for. */
export interface LeaseMember {
  readonly key: Buffer;
  readonly isLock: boolean;
}

/** `key` is the reserved key of the lease's members. */
export interface AttachCommand extends KeyWrite {
  readonly kind: 'attach';
  readonly members: readonly LeaseMember[];
}

/** `key` is the lock's name, and `ttlMs` how long the lease stays in the queue, unless it keeps its place. */
export interface AcquireCommand extends KeyWrite {
  readonly kind: 'acquire';
  readonly lease: string;
  readonly holder: string;
  /** See `AcquireRequest`. */
  readonly sequence: number;
  readonly ttlMs: number;
  readonly keepsPlace: boolean;
  /** Gives the request its own entry even if another of the lease ends at the same time. Needs feature level 2. */
  readonly hasOwnEntry?: boolean;
}

export interface WithdrawCommand extends KeyWrite {
  readonly kind: 'withdraw';
  readonly lease: string;
  /** From the result of the `acquire` whose wait has ended. */
  readonly untilMs: number;
}

export interface ReleaseKeyCommand extends KeyWrite {
  readonly kind: 'release_key';
  readonly lease: string;
  readonly isLock: boolean;
}

/** The writes that requests name. */
export type ClientWrite = PutCommand | DeleteCommand | IncrCommand | TouchCommand | AppendCommand;

/** The operations of the HTTP API and the client. */
export type OpName = 'get' | ClientWrite['kind'];

/** A write to one key. Each kind is defined by a module in `store/commands/`. */
export type WriteCommand =
  ClientWrite | CopyCommand | SpliceCommand | AttachCommand | AcquireCommand | WithdrawCommand | ReleaseKeyCommand;

/** The results that only the commands of leases and locks have. */
export type LeaseResult =
  /** The lease has just got the lock. */
  | { readonly kind: 'granted'; readonly revision: number }
  /** The lease already held the lock. `token` is its fencing token. */
  | { readonly kind: 'held'; readonly token: number }
  | { readonly kind: 'queued'; readonly untilMs: number }
  | { readonly kind: 'dequeued' };

/** The result of an applied write. Must survive JSON serialization: it is forwarded and recorded for retries. */
export type WriteResult =
  | LeaseResult
  | { readonly kind: 'stored'; readonly created: boolean; readonly revision: number; readonly version: number }
  | { readonly kind: 'deleted'; readonly revision: number }
  | {
      readonly kind: 'incremented';
      readonly value: string;
      readonly revision: number;
      readonly version: number;
      /** The TTL that remained when the increment was applied. Absent if the key never expires. */
      readonly expiresInMs?: number;
    }
  | { readonly kind: 'touched'; readonly revision: number; readonly version: number }
  /** `revision` is that of the entry and of the counter. */
  | { readonly kind: 'appended'; readonly position: string; readonly revision: number }
  /** The command was rejected, which fails the whole transaction that contains it. */
  | { readonly kind: 'refused'; readonly error: Pick<ApiError, 'code' | 'detail' | 'reason'> }
  /** The value or the sum is not a 64-bit integer. */
  | { readonly kind: 'not_a_number' }
  | { readonly kind: 'missing' }
  /** `revision` is null if the key does not exist. */
  | { readonly kind: 'precondition_failed'; readonly revision: number | null };

export type Consistency = 'linearizable' | 'session' | 'stale';

export interface ReadMode {
  readonly consistency: Consistency;
  /** The maximum staleness of a stale read, or null for the default of 10 s. */
  readonly maxStalenessMs: number | null;
}

/** As a `knownRevision`, asks for a record without its value. */
export const ANY_REVISION = -1;

export interface GetRequest extends ReadMode {
  readonly kind: 'get';
  readonly key: Buffer;
  /** The value may be omitted if the key has this revision. Only for linearizable reads. */
  readonly knownRevision?: number;
}

/** Reads many keys at one instant. They are binary strings, because a `Buffer` per key would take far more memory. */
export interface ReadKeysRequest {
  /** Distinct, and at least one. */
  readonly names: readonly string[];
  /** See `GetRequest`. 0 asks for the value in any case. */
  readonly knownRevision: (name: string) => number;
  /** Receives each key as it is read. The last call for a key counts. Returns false to fail with `value_too_large`. */
  readonly onRead: (name: string, outcome: KvOutcome) => boolean;
  /** The total size of the values at which `onRead` returns false. It determines how the keys are divided. */
  readonly maxBytes: number;
  /** The detail of the error. */
  readonly tooLarge: string;
}

/** The approximate contents of a key range. */
export interface KeyEstimate {
  readonly keys: number;
  /** How many of the keys have an expiry, and the sum of their TTLs. */
  readonly expiring: number;
  readonly ttlSumMs: number;
}

export interface KeyRange {
  /** Inclusive. */
  readonly start: Buffer;
  /** Exclusive, or null for no upper bound. */
  readonly end: Buffer | null;
}

/** How a list groups keys into folders; see folders.ts. The list RPC serializes these names. */
export interface Folders {
  /** The length of the list's prefix, after which the delimiter counts. */
  readonly prefixBytes: number;
  readonly delimiter: Uint8Array;
}

export interface ListRangeRequest extends KeyRange, ReadMode {
  readonly kind: 'list';
  readonly limit: number;
  readonly keysOnly: boolean;
  readonly reverse?: boolean;
  /** Whether a linearizable page is the state at one instant. Default: true. Other pages never are. */
  readonly atomic?: boolean;
  /** The page may have any number of keys as `counted`, besides its items. Of those, only key and expiry are then valid. */
  readonly isCount?: boolean;
  /** Leaves out the keys of these shards, so that the list works while they are unavailable. */
  readonly skippedShards?: readonly number[];
  /** Not in a count. */
  readonly folders?: Folders | undefined;
  /** The id of the snapshot to read. The read mode and `atomic` then have no effect. */
  readonly snapshot?: string | undefined;
}

/** What a client has seen, including through the current request. */
export interface Session {
  /** Records the position of a replica that served the request: an encoded `SessionVector`. */
  observe(position: string): void;
  /** Returns the index that a replica of the shard must have applied, or null if the read must be linearizable. */
  requiredIndex(shard: number): number | null;
  /** Returns the `X-Quorate-Session` header of the response, or null before this node has joined a cluster. */
  token(): string | null;
}

export interface RequestContext {
  /** The request completes within this time, with 503 or 504 if necessary. */
  timeoutMs: number;
  /** Set by `X-Quorate-No-Forward: 1`: fail with `wrong_shard` instead of forwarding to another node. */
  readonly noForward: boolean;
  /** With `noForward`: not even to another worker of this node. */
  readonly staysInWorker?: boolean;
  readonly requestId: string;
  /** What the client has seen so far. If absent, session reads are served as linearizable reads. */
  readonly session?: Session;
  /** The sender to whom audit records attribute the request's writes. Absent for background work. */
  readonly caller?: Writer | undefined;
  /** Set if the request is traced. */
  span?: Span | undefined;
  /** Absent for calls from within the process, which are not limited. */
  allowance?: Allowance | undefined;
  /** True once the client has gone or has lost its access. Work that waits or retries polls it, and then fails. */
  isCancelled?: (() => boolean) | undefined;
  /** How long the request may have waited for a pause of this process, before its timeout began. */
  pausedMs?: number;
  /** The write does no harm if it is applied twice, so it may be retried without an idempotency key. */
  readonly isRepeatable?: boolean;
  /** The write cannot undo a later one, so a leader may still propose it after the timeout. */
  readonly mayApplyLate?: boolean;
}

export type KvWrite = WriteCommand & { readonly key: Buffer };
export type KvRequest = KvWrite | GetRequest;

/** A stored value with its metadata. */
export interface KvRecord {
  readonly value: Buffer;
  readonly contentType: string;
  /** The shard's revision at the last write to this key. */
  readonly revision: number;
  /** The number of writes since the key was created. */
  readonly version: number;
  /** Unix time on the shard's replicated clock, or 0 for no expiry. The list RPC serializes this name. */
  readonly expiresMs: number;
  /** The name of the lease to which the key is attached (see leases.ts). Such a key has no expiry time. */
  readonly lease?: string | undefined;
  /** Set for the records of a log. Only lists report it to clients. */
  readonly stamp?: LogStamp | undefined;
  /** The size of the value, if it was omitted because of a `knownRevision`. `value` is then empty. */
  readonly omittedBytes?: number | undefined;
}

interface Found extends Omit<KvRecord, 'expiresMs'> {
  readonly kind: 'found';
  /** Null if the key never expires. */
  readonly expiresInMs: number | null;
  /** The expiry as Unix time. Absent if the key never expires, and in the results of a transaction that can write. */
  readonly expiresAtMs?: number | undefined;
}

interface Failed {
  readonly kind: 'failed';
  readonly error: ApiError;
}

export type KvOutcome = ((WriteResult | Found) & { readonly shard: string }) | Failed;

export interface ListItem extends KvRecord {
  readonly key: Buffer;
  /** Set if the item represents the folder of this length, in which case only its key is valid. */
  readonly folderBytes?: number | undefined;
}

export interface ListedItem extends ListItem {
  readonly expiresInMs: number | null;
}

export type ListOutcome =
  | {
      readonly kind: 'page';
      readonly items: readonly ListedItem[];
      /** With `isCount`, the number of keys that the page has besides `items`. Absent if there are none. */
      readonly counted?: number;
      /** The `start` of the next page, or its `end` in a reverse list. Null on the last page. */
      readonly next: Buffer | null;
    }
  | Failed;

/** Where the deletion of a range continues. */
export interface DeletionCursor {
  /** It lies within the range. */
  readonly key: Buffer;
  /** The deletion has passed counters of logs, which it must report at its end. */
  readonly hasCounters: boolean;
}

export interface DeleteRangeRequest extends KeyRange {
  /** That of the previous outcome. */
  readonly cursor?: DeletionCursor | undefined;
  /** Has no effect below feature level 6. With it, `start` must not be empty. */
  readonly idempotency?: Idempotency | null;
}

/** `more` is true if keys may remain in the range. */
export type DeleteRangeOutcome =
  | { readonly kind: 'deleted'; readonly count: number; readonly more: boolean; readonly cursor?: DeletionCursor }
  | Failed;

export type KeyRevision = Pick<ListItem, 'key' | 'revision'>;

export interface ListedDeletion {
  /** The number of deleted keys. It is too low if a command was repeated after its response was lost. */
  readonly count: number;
  /** The keys that may remain because of an error, in byte order. */
  readonly left: readonly (KeyRevision & { readonly error: ApiError })[];
}

/** A condition of a transaction. A missing key has revision 0 and equals no value. */
export type Compare = { readonly key: Buffer } & (
  | { readonly exists: boolean }
  | { readonly revision: number }
  | { readonly value: Buffer }
);

/** The number of some keys, and the sum of the hashes of each key and its revision in 32 hexadecimal digits. */
export interface Tally {
  readonly count: number;
  readonly sum: string;
}

/** A condition of a transaction on a range: whether it has any key, or that it has exactly the keys of a tally. */
export type RangeCompare = KeyRange & ({ readonly exists: boolean } | Tally);

/** The idempotency key of a write is ignored. A condition that fails skips only its own write. */
export type TxnOp = WriteCommand | { readonly kind: 'get'; readonly key: Uint8Array };

/** Runs `success` if all comparisons hold and `failure` otherwise. A branch writes each key at most once. */
export interface TxnRequest {
  readonly compare: readonly Compare[];
  /** Further comparisons. Absent instead of empty. */
  readonly ranges?: readonly RangeCompare[] | undefined;
  readonly success: readonly TxnOp[];
  readonly failure: readonly TxnOp[];
  readonly idempotency: Idempotency | null;
  /** If true, `MAX_TXN_STORED_BYTES` applies. Set for a wide transaction. */
  readonly limitsStoredBytes?: boolean;
  /** The transaction comes from the mirror of this prefix, and may write it although it is read-only. */
  readonly mirroredPrefix?: Buffer | undefined;
  /** Lets a read-only transaction wait for memory before it exceeds `MAX_TXN_RESULT_BYTES`. An error ends the read. */
  readonly beforeLargeRead?: () => Promise<ApiError | null>;
}

export type TxnOutcome =
  { readonly kind: 'transacted'; readonly succeeded: boolean; readonly results: readonly KvOutcome[] } | Failed;

/** Asks that other writes to some keys wait, while their caller reads them and then writes. */
export interface ReserveRequest {
  readonly keys: readonly Buffer[];
  /** Identifies the one write or transaction that is not delayed. The key reservation ends when it completes. */
  readonly idempotencyKey: string;
  /** How long the reservation lasts at most once it is granted. */
  readonly durationMs: number;
  /** Also delays the transactions that begin on other shards, at the cost of a call to every leader. */
  readonly isOnAllShards: boolean;
}

export interface KeyReservation {
  /** True if an earlier reservation of the keys had to end first. */
  readonly hasWaited: boolean;
  release(): void;
}

/** True if neither branch writes. Such a transaction is a snapshot read, and its idempotency key is ignored. */
export const isReadOnly = ({ success, failure }: TxnRequest): boolean =>
  success.every(({ kind }) => kind === 'get') && failure.every(({ kind }) => kind === 'get');
