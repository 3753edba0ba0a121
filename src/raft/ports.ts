/**
 * Interfaces for time, randomness, disk and network, and for the replicated state machine. All nondeterminism is behind
 * these ports, so the simulator can replace it.
 */

import type { Entry, GroupId, HardState, Index, Member, NodeId, SnapshotMeta, Term } from './core/index.ts';
import type { DurationHistogram } from './duration-histogram.ts';

export interface Timer {
  cancel(): void;
}

export interface Clock {
  /** Monotonic time with an arbitrary origin. */
  monotonicMs(): number;
  /** Unix time. May jump in either direction. */
  wallMs(): number;
  after(delayMs: number, run: () => void): Timer;
  /** Runs `run` after pending I/O events (`setImmediate`), so that they can be handled as one batch. */
  soon(run: () => void): void;
}

export interface Random {
  /** Uniform in [0, 1). */
  next(): number;
}

// ---- Background work

export interface Work {
  readonly rows: number;
  readonly bytes: number;
}

/** A stream of background work, such as one copy or scan. It needs no closing. */
export interface ThrottledJob {
  /** The most work to do at once. Small while there are clients, whose requests queue behind it. */
  readonly step: Work;
  /** Charges the work, and resolves when the job may continue. That can take seconds. Calls may overlap. */
  pace(work: Work): Promise<void>;
  /**
   * A step normally ends with the next call of `pace`. A job that goes on before its work has been confirmed calls this
   * after `pace` has resolved, and calls the returned function on the confirmation.
   */
  hold(): () => void;
  /** Makes pending and future calls of `pace` resolve at once. */
  cancel(): void;
}

/** Paces snapshots. A `repair` restores a group's redundancy; any other snapshot only moves a replica. */
export interface SnapshotThrottle {
  start(kind: 'repair' | 'snapshot', options: { readonly group: GroupId }): ThrottledJob;
  /** Accounts for work that cannot wait. */
  charge(kind: 'repair' | 'snapshot', work: Work): void;
}

// ---- Log

/** Binds a group's log to a state engine. Writing this record installs a received snapshot atomically. */
export interface SnapshotRecord extends SnapshotMeta {
  /** Name of the active state engine (a LevelDB directory). */
  readonly engine: string;
}

/** One atomic write to a group's log. */
export interface LogWrite {
  readonly group: GroupId;
  readonly hardState: HardState | null;
  /** Discards the group's entries and restarts its log from this snapshot. Index 0 creates the group. */
  readonly snapshot: SnapshotRecord | null;
  /** Contiguous entries. They replace any existing ones from `entries[0].index` on. */
  readonly entries: readonly Entry[];
}

export interface RecoveredGroup {
  readonly group: GroupId;
  readonly hardState: HardState;
  readonly snapshot: SnapshotRecord;
  /** Index and term of the entry before `entries[0]`. At least `snapshot.index`. */
  readonly compacted: { readonly index: Index; readonly term: Term };
  readonly entries: readonly Entry[];
  /** The corruption that may have affected this group, or null. If set, the other fields are unreliable. */
  readonly corruption: string | null;
}

/**
 * The write-ahead log shared by all groups on a node.
 *
 * An I/O error is permanent: later calls reject with the same error and the process must exit, because a retried fsync
 * can report success for lost data.
 *
 * A full disk is not an error. Writes block until space is available, since rejecting one would leave a gap in a
 * pipeline of writes. Callers should reject new work while `full` is true.
 */
export interface LogStorage {
  /** True while writes are blocked on disk space. */
  readonly full: boolean;
  /** True while the log cannot grow, and uses up the space that it has preallocated for elections and deletions. */
  readonly starved: boolean;
  /** True while it is starved and has used half of that space. Callers should leave the rest to elections. */
  readonly exhausted: boolean;
  /** True if no log existed at open: a first start or a wiped directory. */
  readonly fresh: boolean;
  /** Returns the groups found at open. Call it once; the log releases them afterwards. */
  recovered(): ReadonlyMap<GroupId, RecoveredGroup>;
  /**
   * Resolves, in call order, when the write is durable. Writes submitted during a sync share the next sync.
   *
   * A power loss preserves a prefix of each group's unresolved writes, and a prefix across groups unless the disk was
   * full. Throws on misuse, such as writing to a corrupt group, which can only be removed.
   */
  append(write: LogWrite): Promise<void>;
  /**
   * Discards entries up to `to`, which must be durable in the state engine. Lazy: the entries may reappear after a
   * restart, and space is freed only when segments are deleted.
   */
  compact(group: GroupId, to: Index, toTerm: Term): void;
  /**
   * Keeps the durable entries in `(after, through]` on disk although they are compacted, and releases the group's
   * earlier ones. An empty range releases all. Call it before `compact`. Retention ends with the process, or when the
   * disk is short of space.
   */
  retain(group: GroupId, after: number, through: number): void;
  /**
   * Returns consecutive retained entries from `from` on, by reading about `maxBytes` of the log. Empty if that entry is
   * not retained or is corrupt, or if the log has stopped. Never rejects.
   */
  readRetained(group: GroupId, from: Index, maxBytes: number): Promise<readonly Entry[]>;
  /** Starts freeing the space of discarded entries if they make up most of the log, even if no more writes arrive. */
  shrink(): void;
  /** Durably deletes the group. */
  remove(group: GroupId): Promise<void>;
  /** Registers a listener for the I/O error that stops the log. */
  onFailure(listener: (error: Error) => void): void;
  stats(): LogStats;
  /** Absent if the log does not time its syncs. */
  readonly syncDurations?: DurationHistogram;
  close(): Promise<void>;
}

export interface LogStats {
  readonly segments: number;
  readonly bytes: number;
  readonly syncs: number;
  readonly records: number;
}

// ---- Transport

/** Logical streams multiplexed over one connection. */
export const Channel = {
  /** Raft messages. One frame can carry many groups. */
  Raft: 0,
  /** RPC requests and responses. */
  Rpc: 1,
  /** Snapshot streams. */
  Snapshot: 2,
} as const;
export type Channel = (typeof Channel)[keyof typeof Channel];

/**
 * Best-effort frame delivery between nodes. Within one connection, frames of a channel and lane arrive in order and at
 * most once. Callers must tolerate loss and delay and, across reconnects, reordering and duplicates.
 */
export interface Transport {
  readonly self: NodeId;
  /**
   * Queues a frame and takes ownership of its buffer. Returns false if the peer is unknown or disconnected, or its
   * queue is full.
   *
   * @param lane Lanes of a channel are served round-robin. Frames without a lane go first.
   */
  send(to: NodeId, channel: Channel, frame: Uint8Array, lane?: number): boolean;
  /** Sets the channel's only handler. A frame may be a view that retains a larger buffer. */
  onFrame(channel: Channel, handler: (from: NodeId, frame: Buffer) => void): void;
  /**
   * Reports connection changes. `up`: connected. `lost`: disconnected. `gone`: the port is closed, so the peer's
   * process has exited. `refused`: either side rejected the handshake.
   */
  onPeer(listener: (peer: NodeId, event: PeerEvent) => void): void;
  /** Sets the nodes to stay connected to, and disconnects the rest. */
  setPeers(peers: ReadonlyMap<NodeId, PeerAddress>): void;
  /** The IP address at which a peer is connected, if its address has a host name. Absent in a network without DNS. */
  ipOf?(peer: NodeId): string | undefined;
  /** Offers an IP address for a peer whose host name does not lead to it. It is used only if the peer responds there. */
  suggestIp?(peer: NodeId, ip: string): void;
  /** Identifies the node at `host:port` without becoming its peer. Null if no compatible node responds in time. */
  discover(address: string): Promise<DiscoveredNode | null>;
  close(): Promise<void>;
}

export interface DiscoveredNode {
  readonly node: NodeId;
  readonly incarnation: string;
  /** Null if the node has not joined a cluster. */
  readonly clusterId: string | null;
}

export interface PeerAddress {
  readonly address: string;
  /** Expected incarnation, or null if unknown. A mismatch (wiped disk, reused id) fails the handshake. */
  readonly incarnation: string | null;
}

export type PeerEvent =
  { readonly kind: 'up'; readonly incarnation: string } | { readonly kind: 'lost' | 'gone' } | PeerRejection;

/** A handshake that either side has rejected. */
export interface PeerRejection {
  readonly kind: 'rejected';
  /** For the log. Decisions use the other fields. */
  readonly reason: string;
  /** The side that has another incarnation than expected, as after the loss of its disk. */
  readonly wiped?: 'self' | 'peer' | undefined;
  /** The peer's cluster, if the peer expects another incarnation under this node's id. */
  readonly idTakenIn?: string | undefined;
  readonly removal?: Removal | undefined;
}

/** Why a cluster no longer has a member with the rejected node's id and incarnation. */
export type Removal =
  /** The id may never join again. */
  | { readonly code: 'removed' }
  /** `epoch` is the first without this incarnation. */
  | { readonly code: 'drained'; readonly epoch: number }
  /** `incarnations` have been replaced, and include this one. */
  | { readonly code: 'replaced'; readonly incarnations: readonly string[] }
  /** An earlier incarnation was drained. This one may join once it presents the cluster id. */
  | { readonly code: 'id_free' };

// ---- Applied state

export interface EngineOp {
  readonly key: Uint8Array;
  /** Null deletes the key. */
  readonly value: Uint8Array | null;
}

export interface EngineRow {
  readonly key: Buffer;
  readonly value: Buffer;
}

/** The keys in `[gte, lt)`, in byte order. A result that reaches neither limit has all rows of the range. */
export interface EngineRange {
  readonly gte: Uint8Array;
  readonly lt: Uint8Array;
  readonly limit?: number;
  /** Stop after the row that brings the size of keys and values to this limit, and no earlier: see `isLastPage`. */
  readonly maxBytes?: number;
  /** The engine may return this instead of reading the rows' values, which are all the same or not needed. */
  readonly value?: Buffer;
  /**
   * Only the number of rows and the last key are needed. The engine may return the last row in place of each other one,
   * and then exceed `maxBytes`. Requires `value`.
   */
  readonly isCount?: boolean;
  /** Only this many leading bytes of each value are needed. A cache may omit the rest of a large value. */
  readonly headBytes?: number | undefined;
  /** Start with the last row and descend. A snapshot must have been taken as `reversible`. */
  readonly reverse?: boolean | undefined;
}

/** Approximately `bytes` of rows, before compression and including garbage, are stored at `key` and shortly before it. */
export interface SizeMark {
  readonly key: Buffer;
  readonly bytes: number;
  /** Most of `bytes` are the value of the row at `key`. */
  readonly isLargeRow?: boolean;
}

export interface EngineSnapshot {
  range(range: EngineRange): Promise<EngineRow[]>;
  close(): Promise<void>;
}

/**
 * `pinned`: an open snapshot retains the garbage. `disk_full`: there was no space to rewrite some or all ranges. `busy`:
 * the engine is behind with its own compactions, and the caller tolerates at least a quarter of garbage.
 */
export type ReclaimOutcome = 'done' | 'pinned' | 'disk_full' | 'busy';

/**
 * Ordered key-value storage for one replica's applied state. Writes are not synced; the log provides durability.
 *
 * An unreadable row fails the read and is never reported as absent. Errors have code `ENGINE_CORRUPT` if the files are
 * corrupt. No other error implies corruption.
 */
export interface StateEngine {
  /** True while the disk is too full for the engine. Writes then stay in memory or wait, and flushes reject. */
  readonly full?: boolean;
  /** True while writes are delayed in proportion to their size, so that background work can keep up. */
  readonly delaysWrites?: boolean;
  /** True while the engine has background work left, which it would continue after a restart. */
  isCompacting?(): boolean;
  /** Sees every write whose promise has resolved. Blocks on the disk. */
  get(key: Uint8Array): Buffer | undefined;
  /** Sees every write that resolved before the call. Each row may also reflect later ones. */
  getMany(keys: readonly Uint8Array[]): Promise<(Buffer | undefined)[]>;
  /**
   * Writes a batch atomically, in call order. A power loss preserves a prefix of the batches. After a failure, all
   * later writes reject with the same error.
   */
  write(ops: readonly EngineOp[]): Promise<void>;
  /** Makes durable every write that resolved before the call. */
  flush(): Promise<void>;
  /** Like `flush`, and faster after few writes, but the next open or checkpoint has to replay them. */
  sync(): Promise<void>;
  /** False if the disk is too full for a flush. */
  canFlush(): Promise<boolean>;
  /** Sees exactly the writes that had resolved before the call. A `reversible` one may also see a write in flight. */
  snapshot(reversible?: boolean): EngineSnapshot;
  range(range: EngineRange): Promise<EngineRow[]>;
  /**
   * Compacts the key ranges in which deleted and overwritten rows make up at least `minGarbageShare` (0 to 1) of the
   * bytes or rows. 0 compacts everything. Otherwise the call is cheap if little was written since the last one.
   * @param pace awaited before each part of the work
   */
  reclaim(minGarbageShare: number, pace?: ThrottledJob['pace']): Promise<ReclaimOutcome>;
  /**
   * Verifies the checksums of the engine's files, bypassing its caches. A mismatch rejects with `ENGINE_CORRUPT`.
   * @param afterRead awaited after each part of the work; false ends the check
   */
  checkFiles?(afterRead: (work: Work) => Promise<boolean>): Promise<void>;
  /** Tells where in a range the data lies, without reading its rows. Unsorted, and it may omit recent writes. */
  sizeMarks?(range: Pick<EngineRange, 'gte' | 'lt'>): Promise<SizeMark[]>;
  /** Approximate size on disk. */
  sizeBytes(): Promise<number>;
  close(): Promise<void>;
}

/** A point-in-time copy of an engine's files, as opaque chunks. It pins disk space until it is closed or the node restarts. */
export interface FileExport {
  /** The size of the files. */
  readonly totalBytes: number;
  /** The value in this copy of the row that `exportFiles` was asked for. */
  readonly row: Buffer | undefined;
  /** Returns the next chunk, which is never empty and is valid until the next call, or null at the end. */
  read(): Promise<Buffer | null>;
  /** May be called during a read. */
  close(): Promise<void>;
}

/** Creates an engine from the chunks of a `FileExport`. Calls must not overlap. */
export interface FileImport {
  /** Rejects if the chunks are invalid or corrupt, or the files do not fit on the disk. */
  write(chunk: Buffer): Promise<void>;
  /** Opens the engine once all files are durable and all rows have been checked. Rejects like `write`. */
  finish(): Promise<StateEngine>;
  /** Must be called unless `finish` has succeeded. The incomplete engine can then be removed. */
  abort(): Promise<void>;
}

/** An error of a `FileExport` or `FileImport`. `file` is set if that file is corrupt or unreadable. */
export type TransferError = Error & { readonly file?: string };

export interface StateEngines {
  /** True while any engine is `full`, and shortly afterwards. */
  readonly full?: boolean;
  /** True while open snapshots keep more write buffers in memory than one snapshot of each engine could. */
  readonly retainsTooMuch?: boolean;
  /**
   * Opens or creates an engine. Rejects with code `ENGINE_CORRUPT` if replaying the log cannot repair it. Other errors
   * (such as too many open files) do not imply corruption.
   */
  open(name: string): Promise<StateEngine>;
  /**
   * Creates and opens a durable, independent copy of `source` with exactly the writes submitted before the call. It
   * shares files where possible, so its cost depends mostly on the writes since the last flush. Later writes to `source`
   * wait until its files are pinned, and the call fails rather than delay them for long. `source` stays usable, even
   * after a failure. A failure or a crash can leave an incomplete engine, which must be removed.
   */
  checkpoint(source: StateEngine, name: string): Promise<StateEngine>;
  /**
   * Copies `source` like `checkpoint`, at some moment during the call. Read the row at `key` to learn which moment.
   * The copy includes deleted and overwritten rows, but no stop note.
   */
  exportFiles(source: StateEngine, key: Uint8Array): Promise<FileExport>;
  importFiles(name: string, totalBytes: number): Promise<FileImport>;
  /** Checks the file that a `TransferError` names, if `source` still uses it. Rejects with `ENGINE_CORRUPT` at a fault. */
  checkFile(source: StateEngine, file: string): Promise<void>;
  /** Durably and atomically records why the engine's replica must not start again. The note is deleted with the engine. */
  writeStopNote(name: string, note: string): Promise<void>;
  /** Returns null if the engine has no note or does not exist. */
  readStopNote(name: string): Promise<string | null>;
  /** Deletes the engine from disk, if it exists. */
  remove(name: string): Promise<void>;
  list(): Promise<string[]>;
  /** A number that changes as background work, such as a compaction, advances. Never rejects. */
  activity?(): Promise<number>;
}

// ---- State machine

/** A set of pinned rows, which stay in memory and up to date until `release`. The set can then be used again. */
export interface RowPins {
  /**
   * Returns null if all rows are in memory, or else their load, which rejects if the engine is unreadable.
   * @param isWanted is asked when a row's turn comes. If it returns false, the load may end without the row.
   */
  add(keys: readonly Uint8Array[], isWanted?: () => boolean): Promise<void> | null;
  /**
   * Runs a query whose keys are not known in advance. Returns null if it completed. Otherwise it was aborted by an
   * exception at the first row that is not in memory: wait for the returned load, then try again.
   */
  attempt(query: () => void): Promise<void> | null;
  /** Counts the rows added so far, and the size of those that have been loaded, whether or not they were kept. */
  totals(): { readonly rows: number; readonly bytes: number };
  release(): void;
}

/** Whether rows are needed to apply the log, or for a query. Neither waits for the other's loads. Default: `query`. */
export type RowUser = 'log' | 'query';

/** Loads rows off the event loop, so that the synchronous reads that follow do not wait for the disk. */
export interface RowLoader {
  /** True if the row is in the cache. Any other access may evict it. */
  isCached(key: Uint8Array): boolean;
  /** Returns a cached row without copying it, or else undefined. Any other access may overwrite its bytes. */
  borrow(key: Uint8Array): Buffer | undefined;
  /**
   * Returns true if all rows are in the cache, and then keeps them readable until `unpin`. Cheaper than `RowPins`, but
   * only for synchronous work: nothing can be added to the cache meanwhile.
   */
  pin(keys: readonly Uint8Array[]): boolean;
  unpin(): void;
  /** Starts loading a row into the cache. Best effort. */
  prefetch(key: Uint8Array): void;
  newPins(user?: RowUser): RowPins;
  /** Tells which rows may be so large that only a few should be loaded at once. By default, none is. */
  expectLarge(isLarge: (key: Uint8Array) => boolean): void;
}

/** Synchronous row access for a state machine. Reads see earlier writes immediately. */
export interface StateRows {
  /** Absent if all rows are in memory. */
  readonly loader?: RowLoader;
  /** Blocks on the disk unless the row is cached or pinned. */
  get(key: Uint8Array): Buffer | undefined;
  /**
   * Like `get`, but does not populate the cache. Use it for scans.
   * @param readAhead Further rows to load if this one aborts a `RowPins.attempt`.
   */
  peek(key: Uint8Array, readAhead?: () => Uint8Array[]): Buffer | undefined;
  put(key: Uint8Array, value: Uint8Array): void;
  delete(key: Uint8Array): void;
}

/** Row access plus point-in-time views. */
export interface ViewableRows extends StateRows {
  /**
   * Requests a snapshot of the rows as of the entry being applied. `taken` receives it once the engine has that entry,
   * and must close it. It receives null if the replica stops or installs a snapshot first, so replicated state must not
   * depend on the outcome.
   */
  view(taken: (snapshot: EngineSnapshot | null) => void): void;
  /**
   * Resolves once the engine has all rows, including those changed since the last round. Such changes are local, so no
   * entry's outcome may depend on them. Call it between rounds. Rejects if the state is closed.
   */
  writeNow(): Promise<void>;
  /**
   * Returns a snapshot of the rows in `range` as they are now, without waiting for the engine to have them. Read it
   * only within that range and in its direction, and close it. Call it between entries.
   * @param fillsCache whether `cachedRange` should have what is read
   */
  snapshotRange(range: EngineRange, fillsCache: boolean): EngineSnapshot;
  /** Reads the current rows from memory. Returns null unless all of them are cached. They must not be modified. */
  cachedRange?(range: EngineRange): EngineRow[] | null;
  /** Starts reading a short range that a later entry will need. Best effort. Call it between entries. */
  preloadRange?(range: EngineRange): PreloadedRange | null;
}

export interface PreloadedRange {
  /** The current rows. Null until they are loaded, and once the range has been written or released. */
  readonly rows: readonly EngineRow[] | null;
  /** Null unless `rows` is still to come. Never rejects. */
  readonly loading: Promise<void> | null;
  release(): void;
}

/** A new group whose first state is derived from a checkpoint of another group's engine. */
export interface Fork {
  readonly group: GroupId;
  /** The entry at which the checkpoint is taken. The new group's log continues from this index. */
  readonly index: number;
  /** The first is the preferred leader. */
  readonly members: readonly Member[];
  /**
   * Turns the checkpoint into the new group's state by writing to `rows`. Deterministic.
   * @param nextTurn lets the node's other work run
   */
  prepare(engine: StateEngine, rows: StateRows, nextTurn: () => Promise<void>): Promise<void>;
}

/** A deterministic state machine. Row keys must start with a byte from 0x01 to 0xfe; the runtime reserves the rest. */
export interface StateMachine {
  /** Loads in-memory state before the first `apply`. Installing a snapshot creates and opens a new instance. */
  open(engine: StateEngine, rows: ViewableRows): Promise<void>;
  /**
   * Checks a proposal on the leader. Returns null to append it, or the result for its proposer to keep it out of the
   * log. Must refuse whatever `apply` cannot decode, because such an entry would stop every replica.
   * @param decoded the command, if its proposer has it in the form that the machine would decode
   */
  screen?(data: Uint8Array, decoded?: unknown): unknown;
  /**
   * True if followers may apply the command up to a heartbeat interval after its commit, unless they serve a read or
   * `Replica.keepCurrent` was called. Default: false. Must not throw.
   */
  mayApplyLate?(data: Uint8Array): boolean;
  /** The work of applying a command, as a number of ordinary ones. Default: 1. Must not throw. */
  weigh?(data: Uint8Array): number;
  /** Announces an entry that will probably be applied soon, so that its rows can be loaded early. Must not throw. */
  prefetch?(entry: Entry): void;
  /**
   * Called before `apply`, once all earlier entries are applied. Returns null if the entry can be applied now, or local
   * work to wait for, after which it is called again. The work must not affect the entry's outcome. A rejection counts
   * as a failure of the engine.
   */
  prepare?(entry: Entry): Promise<void> | null;
  /**
   * Applies a committed entry and returns the result for its proposer. Throws `UnsupportedFormatError` if it cannot
   * decode the entry: skipping it would make this replica diverge from those that can.
   * @param isAwaited false if nobody on this replica waits for the result, which may then be incomplete
   */
  apply(entry: Entry, isAwaited: boolean): unknown;
  /** Called after each round of entries, before their proposers get the results. */
  endRound(): void;
  /** Called before the rows of one or more rounds are written as an atomic batch. Adds rows that summarize them. */
  endBatch?(): void;
  /**
   * Describes the corruption in a row, or returns null. Called for every row of a snapshot that is sent as rows, so that
   * corruption does not spread to healthy replicas.
   */
  checkRow(key: Buffer, value: Buffer): string | null;
  /** Called after each entry. Returns the fork that this entry has started, or null. */
  takeFork?(): Fork | null;
  /** Returns a filter for one snapshot of rows. It receives the intact rows in order, and rejects local ones. */
  snapshotFilter?(): (row: EngineRow) => boolean;
  /** A large range of rows that all have the same `value`, such as an index. A snapshot reads only their keys. */
  readonly constantRows?: EngineRange;
  /** Approximate size of a snapshot. Absent if it is always small, and so is never sent as files. */
  sizeBytes?(): number;
  /** Approximate number of rows in a snapshot. */
  rowCount?(): number;
  /** A cheap digest that is equal on all replicas at the same applied index. */
  stateHash(): string;
}
