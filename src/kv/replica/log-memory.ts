/**
 * Limits how much Raft log each group keeps in memory. The limit is `raft.snapshot_log_bytes` until all logs together
 * use a quarter of the V8 heap (many small entries) or of the machine's memory (large entries); then it shrinks.
 * Replicas hold the same logs, so running out of memory would crash them all at once, and again after each restart.
 */
import type { ReplicaHost } from '../../raft/index.js';

/** Measured heap overhead of one entry: the object, its buffer view and its array element. */
const ENTRY_HEAP_BYTES = 160;
/** A leader keeps twice this for lagging followers, which equals the maximum in flight to one follower. */
const REDUCED_BYTES = 8 * 1024 * 1024;

export interface ProcessLimits {
  /** V8's heap limit. */
  readonly heapBytes: number;
  /** Memory of the machine or container. */
  readonly memoryBytes: number;
}

export class LogMemory {
  readonly #configuredBytes: number;
  readonly #limits: ProcessLimits;
  /** The current value for the Raft setting `snapshotLogBytes`. */
  groupBytes: number;

  constructor(configuredBytes: number, limits: ProcessLimits) {
    this.groupBytes = this.#configuredBytes = configuredBytes;
    this.#limits = limits;
  }

  /** The value for the Raft setting `catchUpLogBytes`. */
  get catchUpBytes(): number {
    return Math.min(8 * this.#configuredBytes, Math.floor(this.#limits.heapBytes / 8));
  }

  /** Call periodically. `buffersBytes` is the process's off-heap memory, which is mostly entry data. */
  update(host: Pick<ReplicaHost, 'groups' | 'get'>, buffersBytes: number): void {
    const { heapBytes, memoryBytes } = this.#limits;
    const groups = host.groups();
    let entries = 0;
    for (const group of groups) {
      const status = host.get(group)?.status();
      if (status !== undefined) entries += status.lastIndex - status.firstIndex + 1;
    }
    const underPressure = 4 * entries * ENTRY_HEAP_BYTES > heapBytes || 4 * buffersBytes > memoryBytes;
    const shareBytes = Math.min(REDUCED_BYTES, Math.floor(heapBytes / 16 / Math.max(1, groups.length)));
    this.groupBytes = underPressure ? Math.min(this.#configuredBytes, shareBytes) : this.#configuredBytes;
  }
}
