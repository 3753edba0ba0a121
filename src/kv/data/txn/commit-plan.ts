/**
 * Decides how a transaction across shards takes its locks, from what this node has recently seen of its keys and
 * shards. Transactions share a commit only if their plans are equal, so that no transaction waits for a key or a shard
 * that only another one needs. A plan affects latency and never correctness: the shards check every lock themselves.
 */
import type { GroupId } from '../../../raft/index.ts';
import type { KeyState } from './obstacles.ts';

export interface CommitPlan {
  /** The shard whose leader coordinates the commit, and whose log records the decision. */
  readonly home: GroupId;
  /**
   * The shards on which the commit waits for locks, in ascending order. On any other shard, a transaction that finds
   * one of its keys locked leaves the commit at once.
   */
  readonly contended: readonly GroupId[];
  /**
   * The shards whose response the commit waits for even if it is slow, in ascending order. If any other shard is slow,
   * the commit may go on without the transactions that need that shard.
   */
  readonly awaited: readonly GroupId[];
  /**
   * True if the commit waits for a stuck key (see `KeyState`). Such a wait is long, so transactions whose keys are only
   * busy must not join the commit.
   */
  readonly isStuck: boolean;
  /** The timeout is too short for a second attempt, so the transaction must not queue behind slower commits. */
  readonly isUrgent: boolean;
}

export interface PlannedKey {
  /** See `LockKey.name`. */
  readonly name: string;
  readonly shard: GroupId;
  /** Undefined if the key has had no recent lock conflict. */
  readonly state: KeyState | undefined;
}

/** Everything that a plan depends on. */
export interface PlanInput {
  readonly home: GroupId;
  readonly keys: readonly PlannedKey[];
  /** A shard that is expected to find a comparison false. The attempt then asks only that shard, and needs no lock. */
  readonly refuter: GroupId | undefined;
  /** The time from the transaction's arrival in the cluster until it gives up. */
  readonly budgetMs: number;
  /** How long a commit waits for a shard before it takes the shard to be slow. */
  readonly slowAfterMs: number;
  /** True if the shard has recently been slow or unreachable. */
  readonly isSlow: (shard: GroupId) => boolean;
}

const shardsOf = (keys: readonly Pick<PlannedKey, 'shard'>[]): GroupId[] =>
  keys.length === 0 ? [] : [...new Set(keys.map(({ shard }) => shard))].sort((a, b) => a - b);

/** Returns the plan for one attempt of a transaction, and the keys whose conflicts make the attempt wait for locks. */
export function planCommit({ home, keys, refuter, budgetMs, slowAfterMs, isSlow }: PlanInput): {
  readonly plan: CommitPlan;
  readonly contendedKeys: readonly PlannedKey[];
} {
  const conflicted = refuter === undefined ? keys.filter(({ state }) => state !== undefined) : [];
  // If several keys have had conflicts, the remaining keys are likely to be contended too. Finding those keys one by
  // one would waste an attempt each, so the transaction waits on all of its shards.
  const waitsEverywhere = conflicted.length > 1;
  const contendedKeys = conflicted.filter(({ state }) => waitsEverywhere || state !== 'conflicted');
  const contended = shardsOf(waitsEverywhere ? keys : contendedKeys);
  // A commit takes `slowAfterMs` to find out that one of its shards is slow. A transaction with a short timeout cannot
  // afford that for a shard that it does not need. Awaiting all of its shards puts them into the plan, so that it
  // shares a commit only with transactions on the same shards.
  const isUrgent = budgetMs < 2 * slowAfterMs;
  const asked = refuter === undefined ? keys : [{ shard: refuter }];
  const awaited = shardsOf(asked.filter(({ shard }) => shard !== home && (isUrgent || isSlow(shard))));
  const isStuck = contendedKeys.some(({ state }) => state === 'stuck');
  return { plan: { home, contended, awaited, isStuck, isUrgent }, contendedKeys };
}
