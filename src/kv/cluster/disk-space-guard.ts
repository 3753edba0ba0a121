/**
 * Which shards may take more data in. On disks that are full to the last byte a group can elect no leader, and then nobody reads from it
 * either (F36): so data is refused while there still is room for elections, and for deletions, moves and members, which are the
 * ways out. What fills disks faster than nodes tell each other, or from outside, still gets to the last byte.
 */
import type { Clock, GroupId, NodeId } from '../../raft/index.js';
import type { ShardMapCache } from './shard-map-cache.js';

export interface DiskSpaceGuardOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  /** Of this node's disk, as it is now. */
  readonly nearlyFull: () => boolean;
  /** What another node has said of its own; false where it has said nothing. */
  readonly toldNearlyFull: (node: NodeId) => boolean;
}

/** Asking the file system costs as much as a small part of a write. */
const LOOK_EVERY_MS = 50;

export class DiskSpaceGuard {
  readonly #options: DiskSpaceGuardOptions;
  #nearlyFull = false;
  #lookedMs = Number.NEGATIVE_INFINITY;

  constructor(options: DiskSpaceGuardOptions) {
    this.#options = options;
  }

  isNearlyFull(node: NodeId): boolean {
    const { self, toldNearlyFull } = this.#options;
    return node === self ? this.#own() : toldNearlyFull(node);
  }

  #own(): boolean {
    const { clock, nearlyFull } = this.#options;
    const nowMs = clock.monotonicMs();
    if (nowMs - this.#lookedMs >= LOOK_EVERY_MS) {
      this.#lookedMs = nowMs;
      this.#nearlyFull = nearlyFull();
    }
    return this.#nearlyFull;
  }

  /** A majority of the shard's members can, and could elect a leader without the others. */
  acceptsWrites(shard: GroupId): boolean {
    const members = this.#options.maps.membersOf(shard);
    let crowded = 0;
    for (const node of members) if (this.isNearlyFull(node)) crowded++;
    return crowded === 0 || 2 * (members.length - crowded) > members.length;
  }
}
