/**
 * Plans the moves that give every shard its weighted share of keys or bytes. Slots differ in size and cannot be split.
 *
 * Every share ends within the largest slot of its ideal, and within an average slot where possible. No shard both loses
 * and gains slots, empty slots leave only retiring shards, and returning any moved slot would make its two shards less
 * even.
 *
 * The bound holds because a slot overshoots a share only when it goes from the largest surplus to the largest deficit.
 * While a shard is off by more than the largest slot, no slot overshoots it and some slot can still move.
 */

import type { GroupId } from '../../raft/index.ts';
import { countWhile } from '../../raft/sorted-rows.ts';
import { groupMoves, type SlotMove } from '../model/plan.ts';
import { eachSlot, slotsOf } from '../model/slot-ranges.ts';
import type { Holding, Target } from './count-planner.ts';
import { NO_SPLITS, type SplitCandidates, splitPairs } from './split-planner.ts';

type SizeOf = (slot: number) => number;

/** Returns at most one move per pair of shards, sorted by (from, to). The total size must be positive. */
export function planBySize(
  holdings: readonly Holding[],
  targets: readonly Target[],
  sizeOf: SizeOf,
  splits = NO_SPLITS,
): SlotMove[] {
  if (targets.length === 0) throw new Error('invariant: a plan needs a shard to move slots to');
  const plan = new SizePlan(holdings, targets, sizeOf);
  plan.emptyRetiringShards();
  plan.moveSplitRuns(splits);
  plan.moveRuns();
  plan.moveSingleSlots();
  plan.revertNeedlessMoves();
  return plan.moves();
}

/** A slot above this fraction of the largest deficit is placed before smaller slots fill the gaps it would fit in. */
const LARGE_DEFICIT_FRACTION = 1 / 16;
/** It must also exceed this multiple of the average size, since slots of similar size pack just as well in runs. */
const LARGE_AVERAGE_MULTIPLE = 2;

interface Shard {
  readonly id: GroupId;
  /** Size above the ideal share; negative for a deficit. */
  surplus: number;
  /** Its remaining original slots, ascending. Received slots never move again. */
  slots: number[];
}

interface Transfer {
  readonly from: Shard;
  readonly to: Shard;
}

class SizePlan {
  readonly #sizeOf: SizeOf;
  /** Mean size of a non-empty slot. Smaller imbalances are tolerated. */
  readonly #averageSize: number;
  readonly #retiring: readonly Shard[];
  readonly #remaining: readonly Shard[];
  readonly #sources: readonly Shard[];
  readonly #destinations: readonly Shard[];
  readonly #owner = new Map<number, GroupId>();
  readonly #transfers = new Map<number, Transfer>();

  constructor(holdings: readonly Holding[], targets: readonly Target[], sizeOf: SizeOf) {
    this.#sizeOf = sizeOf;
    const held = new Map<GroupId, number[]>(targets.map(({ id }) => [id, []]));
    for (const { id, slots } of holdings) held.set(id, [...eachSlot(slots)]);
    for (const [id, slots] of held) for (const slot of slots) this.#owner.set(slot, id);
    const all = [...held.values()].flat();
    const total = this.#sum(all);
    const weights = targets.reduce((sum, { weight }) => sum + weight, 0);
    const ideals = new Map(targets.map(({ id, weight }) => [id, (total * weight) / weights]));
    const shards = [...held]
      .sort(([a], [b]) => a - b)
      .map(([id, slots]): Shard => ({ id, slots, surplus: this.#sum(slots) - (ideals.get(id) ?? 0) }));
    this.#averageSize = total / Math.max(1, all.filter((slot) => sizeOf(slot) > 0).length);
    this.#retiring = shards.filter(({ id }) => !ideals.has(id));
    this.#remaining = shards.filter(({ id }) => ideals.has(id));
    this.#sources = this.#remaining.filter(({ surplus }) => surplus > 0);
    this.#destinations = this.#remaining.filter(({ surplus }) => surplus < 0);
  }

  #sum(slots: readonly number[]): number {
    let sum = 0;
    for (const slot of slots) sum += this.#sizeOf(slot);
    return sum;
  }

  #move(from: Shard, to: Shard, slots: readonly number[]): void {
    const [first] = slots;
    if (first === undefined) return;
    for (const slot of slots) {
      this.#owner.set(slot, to.id);
      this.#transfers.set(slot, { from, to });
    }
    const size = this.#sum(slots);
    from.surplus -= size;
    to.surplus += size;
    if (slots.length > 1) from.slots = from.slots.filter((slot) => this.#owner.get(slot) === from.id);
    else {
      // Thousands of slots may move one by one, so avoid a linear search.
      const at = countWhile(from.slots, (slot) => slot < first);
      from.slots.splice(at, 1);
    }
  }

  /** Places large slots first, then contiguous runs that fit, then the rest on the shard with the largest deficit. */
  emptyRetiringShards(): void {
    for (const source of this.#retiring) {
      const large = Math.max(
        -this.#largestDeficit().surplus * LARGE_DEFICIT_FRACTION,
        this.#averageSize * LARGE_AVERAGE_MULTIPLE,
      );
      this.#placeEach(source, (size) => size > large);
      const belowShare = this.#destinations
        .filter(({ surplus }) => surplus < 0)
        .sort((a, b) => a.surplus - b.surplus || a.id - b.id);
      for (const destination of belowShare) {
        if (source.slots.length === 0) break;
        this.#moveRun(source, destination, -destination.surplus, true);
      }
      this.#placeEach(source, (size) => size > 0);
      this.#placeEmpty(source);
    }
  }

  #placeEach(source: Shard, which: (size: number) => boolean): void {
    const slots = source.slots.filter((slot) => which(this.#sizeOf(slot)));
    slots.sort((a, b) => this.#sizeOf(b) - this.#sizeOf(a) || a - b);
    for (const slot of slots) this.#move(source, this.#largestDeficit(), [slot]);
  }

  /** Gives empty slots to the owner of an adjacent slot, or else to the shard with the fewest slots. */
  #placeEmpty(source: Shard): void {
    if (source.slots.length === 0) return;
    const counts = new Map(this.#remaining.map((shard) => [shard, 0]));
    const byId = new Map(this.#remaining.map((shard) => [shard.id, shard]));
    const count = (shard: Shard | undefined, by: number): void => {
      if (shard !== undefined) counts.set(shard, counts.get(shard)! + by);
    };
    for (const owner of this.#owner.values()) count(byId.get(owner), 1);
    const ownerOf = (slot: number): Shard | undefined => byId.get(this.#owner.get(slot) ?? 0);
    const fewestSlots = (): Shard => this.#remaining.reduce((a, b) => (counts.get(b)! < counts.get(a)! ? b : a));
    for (const [first, last] of slotsOf(source.slots)) {
      const to = ownerOf(first - 1) ?? ownerOf(last + 1) ?? fewestSlots();
      const run = source.slots.filter((slot) => slot >= first && slot <= last);
      this.#move(source, to, run);
      count(to, run.length);
    }
  }

  #largestDeficit(): Shard {
    return this.#remaining.reduce((a, b) => (b.surplus < a.surplus ? b : a));
  }

  /** Gives each new shard as much as possible from a single source. */
  moveSplitRuns(splits: SplitCandidates): void {
    const byId = new Map(this.#remaining.map((shard) => [shard.id, shard]));
    for (const [source, created] of splitPairs(splits, (id) => byId.get(id)!.surplus)) {
      const [from, to] = [byId.get(source)!, byId.get(created)!];
      this.#moveRun(from, to, Math.min(from.surplus, -to.surplus), false);
    }
  }

  /** Moves contiguous runs of slots without overshooting any share. */
  moveRuns(): void {
    const sources = this.#sources.filter(({ surplus }) => surplus > this.#averageSize);
    const destinations = this.#destinations.filter(({ surplus }) => -surplus > this.#averageSize);
    for (let g = 0, t = 0; g < sources.length && t < destinations.length;) {
      const from = sources[g]!;
      const to = destinations[t]!;
      this.#moveRun(from, to, Math.min(from.surplus, -to.surplus), false);
      // Advance the side with the smaller remainder, for which nothing more fits.
      if (from.surplus <= -to.surplus) g++;
      else t++;
    }
  }

  #moveRun(from: Shard, to: Shard, limit: number, includeEmpty: boolean): void {
    const run: number[] = [];
    let left = limit;
    for (const slot of this.#orderFor(from.slots, to.id)) {
      const size = this.#sizeOf(slot);
      if (size === 0 && !includeEmpty) continue;
      if (size <= left) {
        run.push(slot);
        left -= size;
      } else if (left < this.#averageSize) break;
    }
    this.#move(from, to, run);
  }

  /** Orders slots starting next to a range of the destination, or else from the end. */
  #orderFor(slots: readonly number[], destination: GroupId): readonly number[] {
    for (let i = 0; i < slots.length; i++) {
      const slot = slots[i]!;
      if (this.#owner.get(slot - 1) === destination) return [...slots.slice(i), ...slots.slice(0, i).reverse()];
      if (this.#owner.get(slot + 1) === destination) return [...slots.slice(0, i + 1).reverse(), ...slots.slice(i + 1)];
    }
    return [...slots].reverse();
  }

  /** Moves single slots from the largest surplus to the largest deficit while that improves the balance. */
  moveSingleSlots(): void {
    const sources = new Map(this.#sources.map((source) => [source, this.#bySize(source.slots)]));
    while (sources.size > 0 && this.#destinations.length > 0) {
      const from = sources.keys().reduce((a, b) => (b.surplus > a.surplus ? b : a));
      const to = this.#destinations.reduce((a, b) => (b.surplus < a.surplus ? b : a));
      const even = from.surplus <= this.#averageSize && -to.surplus <= this.#averageSize;
      if (even || from.surplus <= 0 || to.surplus >= 0) return;
      const slot = this.#takeBestFit(
        sources.get(from)!,
        Math.min(from.surplus, -to.surplus),
        from.surplus - to.surplus,
      );
      // Deficits only shrink, so none of this source's slots will fit later either.
      if (slot === null) sources.delete(from);
      else this.#move(from, to, [slot]);
    }
  }

  /** Non-empty slots, sorted by size and then by number. */
  #bySize(slots: readonly number[]): number[] {
    const sizeOf = this.#sizeOf;
    return slots.filter((slot) => sizeOf(slot) > 0).sort((a, b) => sizeOf(a) - sizeOf(b) || a - b);
  }

  /** Removes and returns the largest slot up to `fits`, or else the smallest below `gap`, or null. */
  #takeBestFit(bySize: number[], fits: number, gap: number): number | null {
    const sizeOf = this.#sizeOf;
    const fitting = countWhile(bySize, (slot) => sizeOf(slot) <= fits);
    const best = bySize[Math.max(0, fitting - 1)];
    if (best === undefined || sizeOf(best) >= gap) return null;
    const at = countWhile(bySize, (slot) => sizeOf(slot) < sizeOf(best));
    return bySize.splice(at, 1)[0]!;
  }

  /** Reverts small moves that a later, larger one made unnecessary. */
  revertNeedlessMoves(): void {
    const retiring = new Set(this.#retiring);
    const transfers = [...this.#transfers].filter(([, { from }]) => !retiring.has(from)).sort(([a], [b]) => a - b);
    for (let changed = true; changed;) {
      changed = false;
      for (const [slot, { from, to }] of transfers) {
        const size = this.#sizeOf(slot);
        if (!this.#transfers.has(slot) || size >= to.surplus - from.surplus) continue;
        this.#transfers.delete(slot);
        from.surplus += size;
        to.surplus -= size;
        changed = true;
      }
    }
  }

  moves(): SlotMove[] {
    return groupMoves([...this.#transfers].map(([slot, { from, to }]) => ({ slot, from: from.id, to: to.id })));
  }
}
