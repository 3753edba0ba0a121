/**
 * Allows one cutover per source shard at a time, so that concurrent cutovers do not lengthen each other's pause. Also
 * tracks the destinations that frozen batches are waiting for.
 */

import { Mutex } from '../../mutex.ts';
import type { GroupId } from '../../raft/index.ts';

export class CutoverLock {
  readonly #mutexes = new Map<GroupId, Mutex>();
  /** Outstanding Fence commands per destination. */
  readonly #pendingFences = new Map<GroupId, number>();

  /** Acquires the source's lock in FIFO order. Resolves to the release function. */
  acquire(source: GroupId): Promise<() => void> {
    return this.#mutexes.getOrInsertComputed(source, () => new Mutex()).acquire();
  }

  /** Counts `response` as an outstanding Fence command at `destination` until it settles. */
  async trackFence<T>(destination: GroupId, response: Promise<T>): Promise<T> {
    this.#pendingFences.set(destination, (this.#pendingFences.get(destination) ?? 0) + 1);
    try {
      return await response;
    } finally {
      const left = this.#pendingFences.get(destination)! - 1;
      if (left === 0) this.#pendingFences.delete(destination);
      else this.#pendingFences.set(destination, left);
    }
  }

  /**
   * True while a frozen batch waits for the destination to confirm a Fence. The destination may then be unable to
   * commit, and any other slots frozen for it would stay unavailable too.
   */
  hasPendingFence(destination: GroupId): boolean {
    return this.#pendingFences.has(destination);
  }
}
