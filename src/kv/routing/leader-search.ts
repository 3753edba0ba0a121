/**
 * Chooses the node to forward a write to. While a shard's leader is unknown, only one write at a time probes for it:
 * each probe carries its value, so probing with every waiting write would saturate the links.
 */
import type { Clock, GroupId, NodeId } from '../../raft/index.js';
import type { LeaderCache } from '../cluster/leader-cache.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';

/** Minimum interval between probes for one shard. */
const SEARCH_MS = 15;
/**
 * After a node denies being the leader or is unreachable, redirects to it are verified with a single probe for this
 * long. Followers keep naming a former leader until their election timeout.
 */
const DENIED_MS = 100;
/** If the local replica has no leader, every nth attempt probes anyway, in case the replica is partitioned. */
const ASK_OTHERS_EVERY = 5;

export interface LeaderSearchOptions {
  readonly self: NodeId;
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly leaders: LeaderCache;
  readonly maps: Pick<ShardMapCache, 'replicasOf'>;
}

/** Whether a rejection named a leader, and whether that was cached or needs a probe first. */
export type Named = 'nobody' | 'believed' | 'doubted';

interface Search {
  askedMs: number;
  /** Round-robin position. Kept per shard, because under load most probes are a write's first attempt. */
  turns: number;
  /** An unverified redirect to probe next. */
  named: NodeId | null;
  /** The last probe followed a redirect. The next one must wait, since two members may name each other. */
  followed: boolean;
  readonly deniedMs: Map<NodeId, number>;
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
  elsewhere(shard: GroupId): NodeId | null {
    const known = this.#options.leaders.leaderOf(shard);
    return known === this.#options.self ? null : known;
  }

  /** Returns the node to forward a write to, or null if the write should wait. */
  whom(shard: GroupId, attempt: number): NodeId | null {
    const { self, leaders, maps } = this.#options;
    const known = this.elsewhere(shard);
    if (known !== null) return known;
    // A local replica learns of a new leader as soon as any other, which wakes the waiting requests.
    if (leaders.localReplica(shard) !== undefined && attempt % ASK_OTHERS_EVERY !== 0) return null;
    return this.#ask(shard, leaders.reachable(maps.replicasOf(shard).filter((node) => node !== self)));
  }

  /** Records that `node` responded as the leader. */
  answered(shard: GroupId, node: NodeId): void {
    this.#searches.delete(shard);
    this.#learn(shard, node);
  }

  /** Records a rejection from `node`, with the leader it named, if any. */
  refused(shard: GroupId, node: NodeId, leads: boolean, named: NodeId | null): Named {
    if (!leads) {
      this.#options.leaders.invalidate(shard, node);
      this.#denied(shard, node);
    }
    if (named === null || named === node) return 'nobody';
    if (!this.#believes(shard, named)) return 'doubted';
    this.#learn(shard, named);
    return 'believed';
  }

  /** Records a failed call to `node`. */
  silent(shard: GroupId, node: NodeId, unsent: boolean): void {
    this.#options.leaders.invalidate(shard, node);
    // Other members may still reach it and redirect to it. A mere timeout does not show that it lost leadership.
    if (unsent) this.#denied(shard, node);
  }

  #learn(shard: GroupId, node: NodeId): void {
    // Only the local replica can tell whether this node is the leader.
    if (node === this.#options.self) return;
    const news = this.elsewhere(shard) === null;
    this.#options.leaders.hint(shard, node);
    if (news) this.#onFound();
  }

  /** Returns the pending redirect or the next member in turn, or null if no probe is due. */
  #ask(shard: GroupId, members: readonly NodeId[]): NodeId | null {
    if (members.length === 0) return null;
    const search = this.#of(shard);
    const nowMs = this.#options.clock.monotonicMs();
    const { named } = search;
    const follows = named !== null && !search.followed;
    if (!follows && nowMs - search.askedMs < SEARCH_MS) return null;
    search.askedMs = nowMs;
    search.followed = follows;
    search.named = null;
    return named ?? members[search.turns++ % members.length]!;
  }

  #denied(shard: GroupId, node: NodeId): void {
    this.#of(shard).deniedMs.set(node, this.#options.clock.monotonicMs());
  }

  /** Returns false, and schedules a probe, if `node` was recently marked as suspect. */
  #believes(shard: GroupId, node: NodeId): boolean {
    const search = this.#of(shard);
    const deniedMs = search.deniedMs.get(node) ?? Number.NEGATIVE_INFINITY;
    if (this.#options.clock.monotonicMs() - deniedMs >= DENIED_MS) return true;
    search.named = node;
    return false;
  }

  #of(shard: GroupId): Search {
    let search = this.#searches.get(shard);
    if (search === undefined) {
      search = { askedMs: Number.NEGATIVE_INFINITY, turns: 0, named: null, followed: false, deniedMs: new Map() };
      this.#searches.set(shard, search);
    }
    return search;
  }
}
