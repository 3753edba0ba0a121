/**
 * Stops a shard from accepting new data before its members' disks fill up. A group with full disks cannot elect a
 * leader and so cannot serve reads either; the reserve keeps elections, deletes, migration and membership changes
 * working. A disk that fills faster than heartbeats report it can still run out.
 */
import type { Clock, EventSink, GroupId, NodeId } from '../../../raft/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';

export interface DiskSpaceGuardOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  readonly event: EventSink;
  /** True if this node's disk is nearly full. Called for every write, so it must be cheap. */
  readonly nearlyFull: () => boolean;
  /** True if the peer's last heartbeat reported a nearly full disk. */
  readonly peerNearlyFull: (node: NodeId) => boolean;
  /** True while this node is using the reserve of space and memory that it keeps for elections and deletions. */
  readonly isStarved: () => boolean;
  /** True once that reserve is nearly used up. */
  readonly isExhausted: () => boolean;
  /** True if the node is degraded because its disk is full. */
  readonly isOutOfSpace: (node: NodeId) => boolean;
  readonly responds: (node: NodeId) => boolean;
}

/** Free space often hovers around the limit, so changes are logged at most this often. */
const LOG_INTERVAL_MS = 10_000;

export class DiskSpaceGuard {
  readonly #options: DiskSpaceGuardOptions;
  #logged = { nearlyFull: false, atMs: Number.NEGATIVE_INFINITY };

  constructor(options: DiskSpaceGuardOptions) {
    this.#options = options;
  }

  isNearlyFull(node: NodeId): boolean {
    const { self, peerNearlyFull } = this.#options;
    return node === self ? this.#isLocalNearlyFull() : peerNearlyFull(node);
  }

  #isLocalNearlyFull(): boolean {
    const nearlyFull = this.#options.nearlyFull();
    if (nearlyFull !== this.#logged.nearlyFull) this.#logChange(nearlyFull);
    return nearlyFull;
  }

  #logChange(nearlyFull: boolean): void {
    const { clock, event } = this.#options;
    const nowMs = clock.monotonicMs();
    if (nowMs - this.#logged.atMs < LOG_INTERVAL_MS) return;
    this.#logged = { nearlyFull, atMs: nowMs };
    if (nearlyFull) event('warn', 'disk space is low; shards reject new data unless most members have space', {});
    else event('info', 'disk space is no longer low', {});
  }

  /** True if a majority of the shard's members has enough free space. */
  acceptsWrites(shard: GroupId): boolean {
    const { maps, isOutOfSpace, responds } = this.#options;
    const members = maps.membersOf(shard);
    let full = 0;
    for (const node of members) if (this.isNearlyFull(node)) full++;
    if (full === 0) return true;
    // A nearly full member still appends entries, so it can complete a majority while another member is down. A member
    // that is out of space cannot, so in that case unreachable members count as full too.
    if (members.some(isOutOfSpace)) full = members.filter((node) => this.isNearlyFull(node) || !responds(node)).length;
    return 2 * (members.length - full) > members.length;
  }

  /** False if even deletions must be rejected. They would use up the space that elections and revocations need. */
  mayDelete(): boolean {
    return !this.#options.isExhausted();
  }

  /** True if this leader may append new data: its own disk and those of a majority of the shard have space. */
  mayAppend(shard: GroupId): boolean {
    return !this.#options.isStarved() && this.acceptsWrites(shard);
  }
}
