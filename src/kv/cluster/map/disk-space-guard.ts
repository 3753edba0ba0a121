/**
 * Stops a shard from accepting new data before its members' disks fill up. A group with full disks cannot elect a
 * leader and so cannot serve reads either; the reserve keeps elections, deletes, migration and membership changes
 * working. A disk that fills faster than heartbeats report it can still run out.
 */
import type { Clock, EventSink, GroupId, NodeId } from '../../../raft/index.js';
import type { ShardMapCache } from './shard-map-cache.js';

export interface DiskSpaceGuardOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  readonly event: EventSink;
  /** The state of this node's disk. Called for every write. */
  readonly nearlyFull: () => boolean;
  /** The state from the peer's last heartbeat; false if there was none. */
  readonly peerNearlyFull: (node: NodeId) => boolean;
  /** True while this node lives on the space and memory that it keeps for elections and deletions. */
  readonly isStarved: () => boolean;
  /** True once little of that space is left. */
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
    // A nearly full member can stand in for one that is down, but one that has run out of space cannot.
    if (members.some(isOutOfSpace)) full = members.filter((node) => this.isNearlyFull(node) || !responds(node)).length;
    return 2 * (members.length - full) > members.length;
  }

  /** False if even deletions must be rejected. They would use up the space that elections and revocations need. */
  mayDelete(): boolean {
    return !this.#options.isExhausted();
  }

  /** True if this node, as the shard's leader, may append new data. It learns of its own full disk before its peers'. */
  mayAppend(shard: GroupId): boolean {
    return !this.#options.isStarved() && this.acceptsWrites(shard);
  }
}
