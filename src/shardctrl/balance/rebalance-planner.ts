/**
 * Chooses a small set of slots to move off overloaded shards. A destination never becomes overloaded in either
 * resource, so the same load never triggers a second plan.
 */

import type { GroupId } from '../../raft/index.ts';
import { EPSILON, isOverloaded, RESOURCES, type Resource, type ShardShares, type SlotShares } from './overload.ts';

/** Sources are relieved, and destinations filled, to this fraction of the limit. The margin prevents flapping. */
const TARGET_FRACTION = 1 / 3;
/** If a shard stays overloaded, its moves must shed at least this fraction of its fair share. */
const MIN_GAIN = 0.05;

/** Reassigns slots, updating `shards` and `owner` in place. */
export function rebalance(shards: readonly ShardShares[], shares: SlotShares, owner: Int32Array, limit: number): void {
  const planner = new RebalancePlanner(shares, owner, limit);
  // A relieved shard may have capacity for slots that fitted nowhere in the previous round.
  while (planner.round(shards));
}

const otherThan = (resource: Resource): Resource => (resource === 'load' ? 'bytes' : 'load');

class RebalancePlanner {
  readonly #shares: SlotShares;
  readonly #owner: Int32Array;
  readonly #limit: number;
  /** Non-empty slots by owner, to avoid scanning all slots for each of up to 1,024 shards. */
  readonly #owned = new Map<GroupId, Set<number>>();
  /** Shards that own a slot with no load and no data. Such slots never move. */
  readonly #ownsEmptySlot = new Set<GroupId>();

  constructor(shares: SlotShares, owner: Int32Array, limit: number) {
    this.#shares = shares;
    this.#owner = owner;
    this.#limit = limit;
    for (let slot = 0; slot < owner.length; slot++) {
      if (shares.load[slot]! > 0 || shares.bytes[slot]! > 0) this.#ownedBy(owner[slot]!).add(slot);
      else this.#ownsEmptySlot.add(owner[slot]!);
    }
  }

  #ownedBy(shard: GroupId): Set<number> {
    return this.#owned.getOrInsert(shard, new Set());
  }

  /** Relieves each overloaded shard as far as possible. Returns false if nothing moved. */
  round(shards: readonly ShardShares[]): boolean {
    const destinations = shards.filter(
      (shard) => !RESOURCES.some((resource) => isOverloaded(shard, resource, this.#limit)),
    );
    let progressed = false;
    for (const resource of RESOURCES) {
      const sources = shards.filter((shard) => isOverloaded(shard, resource, this.#limit));
      sources.sort((a, b) => b[resource] / b.fair - a[resource] / a.fair || a.id - b.id);
      for (const source of sources) if (this.#relieve(source, resource, destinations)) progressed = true;
    }
    return progressed;
  }

  /** Returns false, leaving the shard unchanged, if the gain would be too small. */
  #relieve(source: ShardShares, resource: Resource, destinations: readonly ShardShares[]): boolean {
    const before = source[resource];
    const moved = this.#moveLargestFirst(source, resource, destinations);
    if (moved.length === 0) return false;
    const helps = before - source[resource] >= MIN_GAIN * source.fair;
    if (helps || !isOverloaded(source, resource, this.#limit)) return true;
    for (const { slot, destination } of moved) this.#move(slot, destination, source);
    return false;
  }

  /** Moves the largest slots that fit within the surplus, then the smallest one that exceeds the remainder. */
  #moveLargestFirst(
    source: ShardShares,
    resource: Resource,
    destinations: readonly ShardShares[],
  ): { slot: number; destination: ShardShares }[] {
    const moved: { slot: number; destination: ShardShares }[] = [];
    const tryMove = (slot: number): boolean => {
      // Keep one slot: a shard without slots is excluded from balancing.
      if (this.#ownedBy(source.id).size === 1 && !this.#ownsEmptySlot.has(source.id)) return false;
      const destination = this.#destinationFor(slot, resource, destinations);
      if (destination === null) return false;
      this.#move(slot, source, destination);
      moved.push({ slot, destination });
      return true;
    };
    const larger: number[] = [];
    for (const slot of this.#slotsOf(source, resource)) {
      const surplus = source[resource] - this.#targetShare(source);
      if (surplus <= EPSILON) return moved;
      if (this.#shares[resource][slot]! > surplus) larger.push(slot);
      else tryMove(slot);
    }
    if (source[resource] - this.#targetShare(source) > EPSILON) larger.reverse().some(tryMove);
    return moved;
  }

  #targetShare(shard: ShardShares): number {
    return shard.fair * (1 + this.#limit * TARGET_FRACTION);
  }

  /** The shard's slots that use `resource`, largest first. Ties prefer slots that use less of the other resource. */
  #slotsOf(shard: ShardShares, resource: Resource): number[] {
    const amounts = this.#shares[resource];
    const others = this.#shares[otherThan(resource)];
    const slots = [...this.#ownedBy(shard.id)].filter((slot) => amounts[slot]! > 0);
    return slots.sort((a, b) => amounts[b]! - amounts[a]! || others[a]! - others[b]! || a - b);
  }

  /** The destination with the most headroom, or null if the slot fits nowhere. */
  #destinationFor(slot: number, resource: Resource, destinations: readonly ShardShares[]): ShardShares | null {
    const other = otherThan(resource);
    const share = this.#shares[resource][slot]!;
    const otherShare = this.#shares[other][slot]!;
    let best: ShardShares | null = null;
    let maxHeadroom = share - EPSILON;
    for (const destination of destinations) {
      const headroom = this.#targetShare(destination) - destination[resource];
      if (headroom < maxHeadroom || (best !== null && headroom === maxHeadroom)) continue;
      if (destination[other] + otherShare > destination.fair * (1 + this.#limit)) continue;
      best = destination;
      maxHeadroom = headroom;
    }
    return best;
  }

  #move(slot: number, from: ShardShares, to: ShardShares): void {
    for (const resource of RESOURCES) {
      from[resource] -= this.#shares[resource][slot]!;
      to[resource] += this.#shares[resource][slot]!;
    }
    this.#owner[slot] = to.id;
    this.#ownedBy(from.id).delete(slot);
    this.#ownedBy(to.id).add(slot);
  }
}
