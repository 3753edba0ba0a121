/** The operations on keys that a node offers to its client listeners. */

import type {
  DeleteRangeOutcome,
  DeleteRangeRequest,
  KeyEstimate,
  KeyRange,
  KeyReservation,
  KeyRevision,
  KvOutcome,
  KvRequest,
  ListedDeletion,
  ListOutcome,
  ListRangeRequest,
  ReadKeysRequest,
  RequestContext,
  ReserveRequest,
  Session,
  TxnOutcome,
  TxnRequest,
} from './data/keys.ts';
import type { LeaseService } from './data/leases.ts';
import type { LogService } from './data/logs.ts';
import type { SnapshotsService } from './data/snapshots.ts';
import type { CursorStore, MessageBus, PeerQueries } from './redis/broadcast.ts';
import type { ApiError, Result } from './result.ts';
import type { WatchRequest, WatchStream } from './watch/watch.ts';

export interface KvService {
  readonly leases: LeaseService;
  readonly logs: LogService;
  readonly snapshots: SnapshotsService;
  readonly cursors: CursorStore;
  readonly messages: MessageBus;
  readonly peers: PeerQueries;
  /** This node's limit on the total size of the values in one atomic read. */
  readonly maxReadBytes: number;
  /** Returns the error for a feature that needs a higher feature level than the cluster has, or null. */
  requireLevel(level: number, feature: string): ApiError | null;
  /** Returns the epoch of this node's shard map, which every response carries as `X-Quorate-Epoch`. */
  epoch(): number;
  /** Returns the id that every response carries as `X-Quorate-Cluster`, or null until the node has joined a cluster. */
  clusterId(): string | null;
  /** Returns the Unix time in whole milliseconds, according to the clocks of most nodes. */
  unixMs(): number;
  /** Returns the shard to charge for an upload to `key`, or null unless there are several shards. */
  shardOf(key: Buffer): number | null;
  /** Returns the shards of which this node has been unable to reach a majority for several seconds. */
  unreachableShards(): number[];
  /** The lost shards whose transactions have locked any of these keys, which have one byte per character. */
  lockersOf(names: readonly string[]): number[];
  /** Begins a request with its `X-Quorate-Session` header, if any. */
  openSession(sessionToken: string | undefined): Result<Session>;
  /** Calls `done` exactly once, possibly synchronously. A callback avoids a promise on the hot path. */
  execute(request: KvRequest, context: RequestContext, done: (outcome: KvOutcome) => void): void;
  /** Resolves to one outcome per request. Requests are independent, but those on one key run in order unless `isUnordered`. */
  batch(
    requests: readonly KvRequest[],
    context: RequestContext & { readonly isUnordered?: boolean },
  ): Promise<KvOutcome[]>;
  /** Runs a transaction atomically. Its gets see the state before its writes. */
  transact(request: TxnRequest, context: RequestContext): Promise<TxnOutcome>;
  /** Like a transaction of gets, but reads in slices, so that any number of keys delays no other request. */
  readKeys(request: ReadKeysRequest, context: RequestContext): Promise<ApiError | null>;
  /** Estimates the keys with each prefix from a sample. Resolves to null if a shard does not respond in time. */
  estimateKeys(prefixes: readonly Buffer[], timeoutMs: number): Promise<KeyEstimate[] | null>;
  /**
   * Resolves once earlier reservations and writes of the keys have ended. It makes a conflict unlikely, but not
   * impossible, so the write must still be conditional. The caller must release it.
   */
  reserve(request: ReserveRequest, context: RequestContext): Promise<KeyReservation>;
  /** Resolves to the error for a deletion of these ranges if one overlaps a read-only prefix, and otherwise to null. */
  checkDeletable(ranges: readonly KeyRange[], timeoutMs: number): Promise<ApiError | null>;
  /** Deletes the first keys of a range, at most as many as fit in a batch. */
  deleteRange(range: DeleteRangeRequest, context: RequestContext): Promise<DeleteRangeOutcome>;
  /** Deletes listed keys, at most as many as fit in a batch. No delayed attempt can delete a value written afterwards. */
  deleteListed(items: readonly KeyRevision[], context: RequestContext): Promise<ListedDeletion>;
  list(request: ListRangeRequest, context: RequestContext): Promise<ListOutcome>;
  /** Reads a key in a snapshot. */
  getIn(snapshot: string, key: Buffer, context: RequestContext): Promise<KvOutcome>;
  /** Resolves once the watch is established. The caller must close the stream. */
  watch(request: WatchRequest, context: RequestContext): Promise<Result<WatchStream>>;
}
