/**
 * Responds to handshakes under the id of a removed node. See "Reusing an id" in docs/design/replacement.md.
 *
 * The rejected node acts on a single response, and this node's map may be outdated. A response therefore states only
 * what stays true forever: that one incarnation was drained, or that the id was removed permanently.
 */
import type { Admission, Clock, Identity, NodeId } from '../../../raft/index.js';
import { mayReuseId, reusableId } from '../../../shardctrl/index.js';
import type { ShardMapCache } from '../map/shard-map-cache.js';

// Peers parse these two texts, so they must not change.
const DRAINED = 'this data_dir was drained in epoch ';
export const ID_IS_FREE = 'the id belonged to a drained node; reconnect with the cluster id to take it';

/** How often a removed node that is still running contacts its former peers. */
export const ANNOUNCE_INTERVAL_MS = 2_000;
const RUNNING_TTL_MS = 2.5 * ANNOUNCE_INTERVAL_MS;

/** The epoch in which this node was drained, according to a rejection. Undefined if its removal is permanent. */
export const drainedEpochIn = (reason: string): number | undefined => Number(reason.split(DRAINED)[1]) || undefined;

export class RemovedIds {
  readonly #clock: Clock;
  readonly #maps: ShardMapCache;
  /** When each removed node was last rejected. Monotonic. Holds only ids that a map has listed as removed. */
  readonly #rejectedMs = new Map<NodeId, number>();

  constructor(clock: Clock, maps: ShardMapCache) {
    this.#clock = clock;
    this.#maps = maps;
  }

  /** @param isInGracePeriod whether the removed incarnation may still use its connections */
  admit({ node, incarnation, clusterId }: Identity, isInGracePeriod: boolean): Admission {
    const { map } = this.#maps;
    if (map?.gone.includes(node) !== true) return null;
    if (mayReuseId(map, node, incarnation)) {
      // An initial member with an empty disk has bootstrapped a controller replica. This rejection makes it delete
      // that replica and then save the cluster id; see readmission.ts.
      return clusterId === null || isInGracePeriod ? { name: 'wrong_incarnation', detail: ID_IS_FREE } : null;
    }
    if (isInGracePeriod) return null;
    this.#rejectedMs.set(node, this.#clock.monotonicMs());
    const drained = reusableId(map, node);
    if (drained?.incarnation === incarnation) return DRAINED + drained.removedEpoch;
    return `${node} was removed from this cluster; a joining node needs a new id and an empty data_dir`;
  }

  /** The removed nodes whose processes are still running. */
  running(): readonly NodeId[] {
    const sinceMs = this.#clock.monotonicMs() - RUNNING_TTL_MS;
    return this.#maps.map?.gone.filter((node) => (this.#rejectedMs.get(node) ?? sinceMs) > sinceMs) ?? [];
  }
}
