/**
 * Chooses the node to forward a write to. While a shard's leader is unknown, only one write at a time probes for it:
 * each probe carries its value, so probing with every waiting write would saturate the links.
 */
import type { Clock, GroupId, NodeId } from '../../../raft/index.ts';
import { inSameNode } from '../../../raft/transport/worker-id.ts';
import type { LeaderCache } from '../../cluster/map/leader-cache.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';

/** Minimum interval between probes for one shard. */
const PROBE_INTERVAL_MS = 15;
/**
 * After a node denies being the leader or is unreachable, redirects to it are verified with a single probe for this
 * long. Followers keep naming a former leader until their election timeout.
 */
const VERIFY_REDIRECTS_MS = 100;
/** If the local replica has no leader, every nth attempt probes anyway, in case the replica is partitioned. */
const PROBE_EVERY = 5;

export interface LeaderSearchOptions {
  readonly self: NodeId;
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly leaders: LeaderCache;
  readonly maps: Pick<ShardMapCache, 'replicasOf'>;
}

/** Whether a rejection named a leader, and whether that was cached or needs a probe first. */
type Redirect = 'none' | 'cached' | 'unverified';

interface Search {
  lastProbeMs: number;
  /** Round-robin position. Kept per shard, because under load most probes are a write's first attempt. */
  cursor: number;
  /** An unverified redirect to probe next. */
  redirect: NodeId | null;
  /** The last probe followed a redirect. The next one must wait, since two members may name each other. */
  followed: boolean;
  readonly failedAtMs: Map<NodeId, number>;
}

export class LeaderSearch {
  readonly #options: LeaderSearchOptions;
  readonly #onFound: () => void;
  readonly #searches = new Map<GroupId, Search>();

  /** @param onFound called when a shard's unknown leader becomes known */
  constructor(options: LeaderSearchOptions, onFound: () => void) {
    this.#options = options;
    this.#onFound = onFound;
  }

  /** Returns the leader if it is known and is not this node. */
  remoteLeader(shard: GroupId): NodeId | null {
    const leader = this.#options.leaders.leaderOf(shard);
    return leader === this.#options.self ? null : leader;
  }

  /** True if another worker of this node may lead the shard. A client cannot choose the worker, so it is not redirected. */
  mayBeLedBySibling(shard: GroupId): boolean {
    const { self, maps } = this.#options;
    const leader = this.remoteLeader(shard);
    return (leader === null ? maps.replicasOf(shard) : [leader]).some((id) => id !== self && inSameNode(id, self));
  }

  /** Returns the node to forward a write to, or null if the write should wait. */
  target(shard: GroupId, attempt: number): NodeId | null {
    const { self, leaders, maps } = this.#options;
    const leader = this.remoteLeader(shard);
    if (leader !== null) return leader;
    // A local replica learns of a new leader as soon as any other, which wakes the waiting requests.
    if (leaders.localReplica(shard) !== undefined && attempt % PROBE_EVERY !== 0) return null;
    return this.#nextProbe(shard, leaders.reachable(maps.replicasOf(shard).filter((node) => node !== self)));
  }

  /** Records that `node` responded as the leader. */
  onSuccess(shard: GroupId, node: NodeId): void {
    this.#searches.delete(shard);
    this.#cacheLeader(shard, node);
  }

  /** Records a rejection from `node`, with the leader it named, if any. */
  onRejection(shard: GroupId, node: NodeId, isLeader: boolean, redirect: NodeId | null): Redirect {
    if (!isLeader) {
      this.#options.leaders.invalidate(shard, node);
      this.#markFailed(shard, node);
    }
    if (redirect === null || redirect === node) return 'none';
    if (!this.#checkRedirect(shard, redirect)) return 'unverified';
    this.#cacheLeader(shard, redirect);
    return 'cached';
  }

  /** Records a failed call to `node`. */
  onFailure(shard: GroupId, node: NodeId, unsent: boolean): void {
    this.#options.leaders.invalidate(shard, node);
    // Other members may still reach it and redirect to it. A mere timeout does not show that it lost leadership.
    if (unsent) this.#markFailed(shard, node);
  }

  #cacheLeader(shard: GroupId, node: NodeId): void {
    // Only the local replica can tell whether this node is the leader.
    if (node === this.#options.self) return;
    const wasUnknown = this.remoteLeader(shard) === null;
    this.#options.leaders.hint(shard, node);
    if (wasUnknown) this.#onFound();
  }

  /** Returns the pending redirect or the next member in turn, or null if no probe is due. */
  #nextProbe(shard: GroupId, members: readonly NodeId[]): NodeId | null {
    if (members.length === 0) return null;
    const search = this.#searchOf(shard);
    const nowMs = this.#options.clock.monotonicMs();
    const { redirect } = search;
    const followNow = redirect !== null && !search.followed;
    if (!followNow && nowMs - search.lastProbeMs < PROBE_INTERVAL_MS) return null;
    search.lastProbeMs = nowMs;
    search.followed = followNow;
    search.redirect = null;
    return redirect ?? members[search.cursor++ % members.length]!;
  }

  #markFailed(shard: GroupId, node: NodeId): void {
    this.#searchOf(shard).failedAtMs.set(node, this.#options.clock.monotonicMs());
  }

  /** Returns false, and schedules a probe, if `node` recently denied being the leader or was unreachable. */
  #checkRedirect(shard: GroupId, node: NodeId): boolean {
    const search = this.#searchOf(shard);
    const failedAtMs = search.failedAtMs.get(node) ?? Number.NEGATIVE_INFINITY;
    if (this.#options.clock.monotonicMs() - failedAtMs >= VERIFY_REDIRECTS_MS) return true;
    search.redirect = node;
    return false;
  }

  #searchOf(shard: GroupId): Search {
    let search = this.#searches.get(shard);
    if (search === undefined) {
      search = {
        lastProbeMs: Number.NEGATIVE_INFINITY,
        cursor: 0,
        redirect: null,
        followed: false,
        failedAtMs: new Map(),
      };
      this.#searches.set(shard, search);
    }
    return search;
  }
}
