/**
 * Finds overloaded shards and the slot moves that relieve them, as a pure function of per-slot load and size.
 *
 * A shard's fair share is proportional to its weight. It is overloaded in a resource (requests or bytes) when it
 * exceeds that share by more than `limit`. Shards without slots are ignored: a reshard is creating or retiring them.
 */

import type { GroupId } from '../../raft/index.ts';
import { groupMoves, type SlotMove } from '../model/plan.ts';
import { eachSlot, SLOT_COUNT, type SlotRanges } from '../model/slot-ranges.ts';
import { isOverloaded, RESOURCES, type Resource, type ShardShares, type SlotShares } from './overload.ts';
import { rebalance } from './rebalance-planner.ts';

/** A resource is ignored while its cluster-wide total is below these minimums. */
export const MIN_LOAD_PER_S = 50;
export const MIN_BYTES = 64 * 1024 * 1024;

/** Both arrays are indexed by slot. */
export interface SlotUsage {
  /** Requests per second. */
  readonly load: Float64Array;
  readonly bytes: Float64Array;
}

export interface WeightedShard {
  readonly id: GroupId;
  readonly slots: SlotRanges;
  /** Positive; fair shares are proportional to it. */
  readonly weight: number;
}

/** Shares are fractions of the cluster total. */
interface ShardUsage {
  readonly id: GroupId;
  readonly load: number;
  readonly bytes: number;
  readonly loadShare: number;
  readonly bytesShare: number;
  readonly fairShare: number;
}

export interface Overload {
  readonly shard: GroupId;
  readonly resource: Resource;
  readonly share: number;
  readonly fairShare: number;
}

/** A slot that would overload any shard on its own, so moving it cannot help. */
interface HotSlot {
  readonly slot: number;
  readonly shard: GroupId;
  readonly resource: Resource;
  readonly share: number;
}

export interface Assessment {
  /** The shards that own slots, in input order. */
  readonly shards: readonly ShardUsage[];
  /** The worst overload, or null if there is none. */
  readonly worst: Overload | null;
  /** The worst overload that would remain after `moves`. */
  readonly rest: Overload | null;
  readonly moves: readonly SlotMove[];
  /** Hot slots of overloaded shards, hottest first. */
  readonly hot: readonly HotSlot[];
}

/** `limit` is a fraction: 0.3 tolerates 30 % above the fair share. The result is sent between nodes as is. */
export function assessBalance(allShards: readonly WeightedShard[], usage: SlotUsage, limit: number): Assessment {
  const { shards, shares, shardShares } = computeShares(allShards, usage);
  // Unlike the shares that decide about overload, these are reported even for a small total.
  const actual = sharesOf(shards, usage, { load: 0, bytes: 0 });
  const usages = shards.map(
    ({ id, slots }, i): ShardUsage => ({
      id,
      load: sumOf(usage.load, slots),
      bytes: sumOf(usage.bytes, slots),
      loadShare: sumOf(actual.load, slots),
      bytesShare: sumOf(actual.bytes, slots),
      fairShare: shardShares[i]!.fair,
    }),
  );
  const worst = worstOf(shardShares, limit);
  if (worst === null) return { shards: usages, worst, rest: null, moves: [], hot: [] };
  const owner = ownersOf(shards);
  const hot = hotSlots(shards, shardShares, shares, limit);
  const before = owner.slice();
  rebalance(shardShares, shares, owner, limit);
  return { shards: usages, worst, rest: worstOf(shardShares, limit), moves: movesBetween(before, owner), hot };
}

/** A cheaper form of `assessBalance` that does not plan moves. */
export function isAnyOverloaded(allShards: readonly WeightedShard[], usage: SlotUsage, limit: number): boolean {
  return worstOf(computeShares(allShards, usage).shardShares, limit) !== null;
}

interface ClusterShares {
  /** The shards that own slots, in the same order as `shardShares`. */
  readonly shards: readonly WeightedShard[];
  readonly shares: SlotShares;
  readonly shardShares: readonly ShardShares[];
}

function computeShares(allShards: readonly WeightedShard[], usage: SlotUsage): ClusterShares {
  const shards = allShards.filter(({ slots }) => slots.length > 0);
  const shares = sharesOf(shards, usage, { load: MIN_LOAD_PER_S, bytes: MIN_BYTES });
  const weights = shards.reduce((sum, { weight }) => sum + weight, 0);
  const shardShares = shards.map(({ id, slots, weight }): ShardShares => {
    return { id, fair: weight / weights, load: sumOf(shares.load, slots), bytes: sumOf(shares.bytes, slots) };
  });
  return { shards, shares, shardShares };
}

function sharesOf(shards: readonly WeightedShard[], usage: SlotUsage, minTotals: Record<Resource, number>): SlotShares {
  const fractions = (amounts: Float64Array, minTotal: number): Float64Array => {
    const total = shards.reduce((sum, { slots }) => sum + sumOf(amounts, slots), 0);
    const shares = new Float64Array(SLOT_COUNT);
    if (total > 0 && total >= minTotal)
      for (let slot = 0; slot < shares.length; slot++) shares[slot] = amounts[slot]! / total;
    return shares;
  };
  return { load: fractions(usage.load, minTotals.load), bytes: fractions(usage.bytes, minTotals.bytes) };
}

function sumOf(amounts: Float64Array, slots: SlotRanges): number {
  let sum = 0;
  for (const [first, last] of slots) for (let slot = first; slot <= last; slot++) sum += amounts[slot]!;
  return sum;
}

/** Owner by slot; 0 means unowned. */
function ownersOf(shards: readonly WeightedShard[]): Int32Array {
  const owner = new Int32Array(SLOT_COUNT);
  for (const { id, slots } of shards) for (const [first, last] of slots) owner.fill(id, first, last + 1);
  return owner;
}

function worstOf(shards: readonly ShardShares[], limit: number): Overload | null {
  let worst: Overload | null = null;
  for (const shard of shards) {
    for (const resource of RESOURCES) {
      if (!isOverloaded(shard, resource, limit)) continue;
      const overload = { shard: shard.id, resource, share: shard[resource], fairShare: shard.fair };
      if (worst === null || overload.share * worst.fairShare > worst.share * overload.fairShare) worst = overload;
    }
  }
  return worst;
}

function hotSlots(
  shards: readonly WeightedShard[],
  shardShares: readonly ShardShares[],
  shares: SlotShares,
  limit: number,
): HotSlot[] {
  const maxShare = Math.max(...shardShares.map(({ fair }) => fair)) * (1 + limit);
  const hot: HotSlot[] = [];
  shards.forEach(({ id, slots }, i) => {
    for (const resource of RESOURCES) {
      if (!isOverloaded(shardShares[i]!, resource, limit)) continue;
      for (const slot of eachSlot(slots)) {
        const share = shares[resource][slot]!;
        if (share > maxShare) hot.push({ slot, shard: id, resource, share });
      }
    }
  });
  return hot.sort((a, b) => b.share - a.share);
}

function movesBetween(before: Int32Array, after: Int32Array): SlotMove[] {
  const moved: number[] = [];
  for (let slot = 0; slot < before.length; slot++) if (before[slot] !== after[slot]) moved.push(slot);
  return groupMoves(moved.map((slot) => ({ slot, from: before[slot]!, to: after[slot]! })));
}
