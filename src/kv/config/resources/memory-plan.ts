/** Sizes a node's caches and buffers from its `memory` setting. docs/design/node.md has the table of shares. */
const MIB = 1024 * 1024;
/** Without a setting or a container limit the host may be shared, so a node takes only what its replicas need. */
const MIN_UNLIMITED_BYTES = 512 * MIB;
const UNLIMITED_BYTES_PER_REPLICA = 64 * MIB;
const MAX_BLOCK_CACHE_BYTES = 2 * MIB;

export class MemoryPlan {
  readonly #memoryBytes: number;
  readonly #isDedicated: boolean;

  /** @param isDedicated True if the memory is the node's own, and false if it is the host's. */
  constructor(memoryBytes: number, isDedicated: boolean) {
    this.#memoryBytes = memoryBytes;
    this.#isDedicated = isDedicated;
  }

  /** The amount that the shares refer to. */
  totalBytes(replicas = 0): number {
    if (this.#isDedicated) return this.#memoryBytes;
    return Math.min(this.#memoryBytes, Math.max(MIN_UNLIMITED_BYTES, replicas * UNLIMITED_BYTES_PER_REPLICA));
  }

  get rowCacheBytes(): number {
    return this.totalBytes() / 16;
  }

  /** For the idempotency filters of all replicas: about 3 bytes for each keyed write of the last 15 minutes. */
  get filterBytes(): number {
    return this.totalBytes() / 16;
  }

  /** Per replica. Small, because it lies between the row cache and the operating system's cache. */
  get blockCacheBytes(): number {
    return Math.min(MAX_BLOCK_CACHE_BYTES, Math.floor(this.totalBytes() / 2_048));
  }

  /** For the indexes and filters of open tables. Only large data fills it, so it may follow the memory of a shared host. */
  get tableIndexBytes(): number {
    return this.#memoryBytes / 4;
  }

  /** Unacknowledged entries per follower. Behind a slow link they wait in the peer's queue, as copies. */
  get appendWindowBytes(): number {
    return Math.min(16 * MIB, Math.max(2 * MIB, Math.floor(this.#memoryBytes / 128)));
  }

  /** For all memtables, except those being flushed. */
  memtableBytes(replicas: number): number {
    return this.totalBytes(replicas) * (3 / 32);
  }

  /** For the entries that all Raft logs retain. */
  logBytes(replicas: number): number {
    return this.totalBytes(replicas) * (3 / 32);
  }
}
