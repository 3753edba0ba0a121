/**
 * Stops a shard from accepting new data before its members' disks fill up. A group with full disks cannot elect a
 * leader and so cannot serve reads either; the reserve keeps elections, deletes, migration and membership changes
 * working. A disk that fills faster than heartbeats report it can still run out.
 */
import type { Clock, GroupId, NodeId } from '../../raft/index.js';
import type { ShardMapCache } from './shard-map-cache.js';

export interface DiskSpaceGuardOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  /** Checks this node's disk. */
  readonly nearlyFull: () => boolean;
  /** The state from the peer's last heartbeat; false if there was none. */
  readonly peerNearlyFull: (node: NodeId) => boolean;
}

/** Querying the file system is too expensive to do for every write. */
const POLL_MS = 50;

export class DiskSpaceGuard {
  readonly #options: DiskSpaceGuardOptions;
  #nearlyFull = false;
  #polledMs = Number.NEGATIVE_INFINITY;

  constructor(options: DiskSpaceGuardOptions) {
    this.#options = options;
  }

  isNearlyFull(node: NodeId): boolean {
    const { self, peerNearlyFull } = this.#options;
    return node === self ? this.#isLocalNearlyFull() : peerNearlyFull(node);
  }

  #isLocalNearlyFull(): boolean {
    const { clock, nearlyFull } = this.#options;
    const nowMs = clock.monotonicMs();
    if (nowMs - this.#polledMs >= POLL_MS) {
      this.#polledMs = nowMs;
      this.#nearlyFull = nearlyFull();
    }
    return this.#nearlyFull;
  }

  /** True if a majority of the shard's members has enough free space. */
  acceptsWrites(shard: GroupId): boolean {
    const members = this.#options.maps.membersOf(shard);
    let full = 0;
    for (const node of members) if (this.isNearlyFull(node)) full++;
    return full === 0 || 2 * (members.length - full) > members.length;
  }
}
