/**
 * How much of its log each group of a node keeps in memory: `raft.snapshot_log_bytes`, unless there are so many groups that together they would take
 * what the process may have at most. All nodes would come to that point at about the same time, as they have the same logs, and again after each start.
 * There are two such limits. Where values are small, the objects around the data of entries take up to three times as much, on V8's heap; where they
 * are large, it is the memory of the machine, or of the container. While logs take much of either, each group keeps little.
 */
import type { ReplicaHost } from '../../raft/index.js';

/** Measured: the entry, the view of its data, its place in the log. */
const ENTRY_HEAP_BYTES = 160;
/** A leader keeps twice this for followers that are a little behind: as much as is ever on its way to one of them. */
const LITTLE_BYTES = 8 * 1024 * 1024;

export interface ProcessLimits {
  /** Where V8 ends the process. */
  readonly heapBytes: number;
  /** Where the kernel does. */
  readonly memoryBytes: number;
}

export class LogMemory {
  readonly #wantedBytes: number;
  readonly #limits: ProcessLimits;
  /** The runtime's `snapshotLogBytes`, at any time. */
  groupBytes: number;

  constructor(wantedBytes: number, limits: ProcessLimits) {
    this.groupBytes = this.#wantedBytes = wantedBytes;
    this.#limits = limits;
  }

  /** The runtime's `catchUpLogBytes`. */
  get catchUpBytes(): number {
    return Math.min(8 * this.#wantedBytes, Math.floor(this.#limits.heapBytes / 8));
  }

  /** Every now and then. `buffers_bytes`: what the process has outside of V8's heap, mostly the data of entries. */
  update(host: Pick<ReplicaHost, 'groups' | 'get'>, buffersBytes: number): void {
    const { heapBytes, memoryBytes } = this.#limits;
    const groups = host.groups();
    let entries = 0;
    for (const group of groups) {
      const status = host.get(group)?.status();
      if (status !== undefined) entries += status.lastIndex - status.firstIndex + 1;
    }
    const isMuch = 4 * entries * ENTRY_HEAP_BYTES > heapBytes || 4 * buffersBytes > memoryBytes;
    const shareBytes = Math.min(LITTLE_BYTES, Math.floor(heapBytes / 16 / Math.max(1, groups.length)));
    this.groupBytes = isMuch ? Math.min(this.#wantedBytes, shareBytes) : this.#wantedBytes;
  }
}
