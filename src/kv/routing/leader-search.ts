/**
 * How the router finds the leader of a shard for its writes, and what it learns from their answers. One that is not known is looked for with one
 * write at a time, each of which takes its value along: if all that wait asked, they would fill the lines of this node (F44).
 */
import type { Clock, GroupId, NodeId } from '../../raft/index.js';
import type { LeaderCache } from '../cluster/leader-cache.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';

/** So long after one write has gone to a member of a shard only to find out who leads it, the next one may. */
const SEARCH_MS = 15;
/**
 * Who has said that he does not lead, or was not reached, is asked again by one write only, for so long, whoever names him: members name a
 * leader that has lost its office, or has died, until they miss it. One that has been elected since answers it.
 */
const DENIED_MS = 100;
/** Where a replica here knows no leader, every so many attempts ask the others all the same: this one may be cut off. */
const ASK_OTHERS_EVERY = 5;

export interface LeaderSearchOptions {
  readonly self: NodeId;
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly leaders: LeaderCache;
  readonly maps: Pick<ShardMapCache, 'replicasOf'>;
}

/** Of the leader that a member names when it refuses: whether it is taken for it, or to be asked first. */
export type Named = 'nobody' | 'believed' | 'doubted';

interface Search {
  askedMs: number;
  /** How many members have been asked in turn. Not each write's own turn: where many come, it is mostly the first try of one that asks. */
  turns: number;
  /** Whom to ask next. */
  named: NodeId | null;
  /** The latest write went to whom the one before was told of: two members may name each other for ever. */
  followed: boolean;
  readonly deniedMs: Map<NodeId, number>;
}

export class LeaderSearch {
  readonly #options: LeaderSearchOptions;
  readonly #onFound: () => void;
  readonly #searches = new Map<GroupId, Search>();

  /** `onFound`: others have said who leads a shard whose leader was not known. */
  constructor(options: LeaderSearchOptions, onFound: () => void) {
    this.#options = options;
    this.#onFound = onFound;
  }

  /** null: not known; this node itself may still be taken for it, and is not. */
  elsewhere(shard: GroupId): NodeId | null {
    const known = this.#options.leaders.leaderOf(shard);
    return known === this.#options.self ? null : known;
  }

  /** To whom a write goes that is not for this node. null: it waits. */
  whom(shard: GroupId, attempt: number): NodeId | null {
    const { self, leaders, maps } = this.#options;
    const known = this.elsewhere(shard);
    if (known !== null) return known;
    // A replica here hears of a new leader as soon as the others do, and the change wakes what waits.
    if (leaders.localReplica(shard) !== undefined && attempt % ASK_OTHERS_EVERY !== 0) return null;
    return this.#ask(shard, leaders.reachable(maps.replicasOf(shard).filter((node) => node !== self)));
  }

  /** `node` has answered as a leader does. */
  answered(shard: GroupId, node: NodeId): void {
    this.#searches.delete(shard);
    this.#learn(shard, node);
  }

  /** `node` has refused, as one that `leads` or not, and may have named another. */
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

  /** No answer has come from `node`. */
  silent(shard: GroupId, node: NodeId, unsent: boolean): void {
    this.#options.leaders.invalidate(shard, node);
    // Whoever names it may well reach it. Where an answer is late only, it may lead all the same.
    if (unsent) this.#denied(shard, node);
  }

  #learn(shard: GroupId, node: NodeId): void {
    // What is said of this node it knows better.
    if (node === this.#options.self) return;
    const news = this.elsewhere(shard) === null;
    this.#options.leaders.hint(shard, node);
    if (news) this.#onFound();
  }

  /** Each member in turn, or at once whom the write before was told of. null: not now, or there is nobody to ask. */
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

  /** `node` says that it does not lead the shard, or is not reached from here. */
  #denied(shard: GroupId, node: NodeId): void {
    this.#of(shard).deniedMs.set(node, this.#options.clock.monotonicMs());
  }

  /** Somebody else says that `node` leads the shard. False: it is to be asked first. */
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
