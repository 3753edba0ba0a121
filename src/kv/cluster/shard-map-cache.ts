/**
 * The newest shard map this node knows, in the form that routing wants, and who waits for a newer one. Maps only ever
 * get newer here.
 *
 * Slots are served by their new owner from Install on, and the map that says so is a commit of the controller later. Whoever hears of it
 * before sends requests there at once. That is a hint, not a decision: who serves a slot is decided where requests are applied. It lasts until a map
 * says something about the slot.
 */
import type { GroupId, NodeId } from '../../raft/index.js';
import {
  containsSlot,
  eachSlot,
  groupsOf,
  type ShardEntry,
  type ShardMap,
  SLOT_COUNT,
  type SlotRanges,
} from '../../shardctrl/index.js';

const NOBODY: readonly NodeId[] = [];

export class ShardMapCache {
  #map: ShardMap | null = null;
  #owner = new Int32Array(SLOT_COUNT);
  /** Slots that have gone to another shard than the map says, by slot: whom the map names. */
  readonly #ahead = new Map<number, GroupId>();
  #shards = new Map<GroupId, ShardEntry>();
  #members = new Map<GroupId, readonly NodeId[]>();
  #replicas = new Map<GroupId, readonly NodeId[]>();
  #retired: readonly GroupId[] = [];
  readonly #listeners = new Set<() => void>();

  get map(): ShardMap | null {
    return this.#map;
  }

  /** Ids of shards that are gone for good. */
  get retired(): readonly GroupId[] {
    return this.#retired;
  }

  /** 0 before the first map. */
  get epoch(): number {
    return this.#map?.epoch ?? 0;
  }

  /** Who is asked first for this slot; 0: no map yet. */
  ownerOf(slot: number): GroupId {
    return this.#owner[slot]!;
  }

  /** Shards that serve some of these slots although the map does not say so yet. */
  hintedOwners(slots: SlotRanges): ReadonlySet<GroupId> {
    const owners = new Set<GroupId>();
    for (const slot of this.#ahead.keys()) if (containsSlot(slots, slot)) owners.add(this.#owner[slot]!);
    return owners;
  }

  /** These slots are served by this shard now. `epoch`: of a map from before it was so; a newer one knows better. */
  hintOwner(slots: SlotRanges, shard: GroupId, epoch: number): void {
    if (epoch < this.epoch || !this.#shards.has(shard)) return;
    for (const slot of eachSlot(slots)) {
      const owner = this.#owner[slot]!;
      if (owner === shard) continue;
      if (!this.#ahead.has(slot)) this.#ahead.set(slot, owner);
      this.#owner[slot] = shard;
    }
  }

  /** It is not, or no more: what the map says counts again. */
  dropHint(slot: number, shard: GroupId): void {
    const owner = this.#ahead.get(slot);
    if (owner === undefined || this.#owner[slot] !== shard) return;
    this.#ahead.delete(slot);
    this.#owner[slot] = owner;
  }

  shard(id: GroupId): ShardEntry | undefined {
    return this.#shards.get(id);
  }

  /** Of a shard, or of the controller. */
  membersOf(id: GroupId): readonly NodeId[] {
    return this.#members.get(id) ?? NOBODY;
  }

  /**
   * Who may know its leader, or be it: its members, and those who are to become some. The group has taken a change before the map says
   * so, and whoever has left it by then is told of no leader.
   */
  replicasOf(id: GroupId): readonly NodeId[] {
    return this.#replicas.get(id) ?? NOBODY;
  }

  /** The answer ends the subscription. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** No effect unless `map` is newer. */
  offer(map: ShardMap, retired: readonly GroupId[]): void {
    if (this.#map !== null && map.epoch <= this.#map.epoch) return;
    const owner = new Int32Array(SLOT_COUNT);
    for (const shard of map.shards) for (const [first, last] of shard.slots) owner.fill(shard.id, first, last + 1);
    // The next map may be about other slots. Behind one that was never seen these may have gone on, or have come back.
    const next = map.epoch === this.epoch + 1;
    for (const [slot, before] of this.#ahead) {
      if (next && owner[slot] === before) owner[slot] = this.#owner[slot]!;
      else this.#ahead.delete(slot);
    }
    this.#map = map;
    this.#retired = retired;
    this.#owner = owner;
    this.#shards = new Map(map.shards.map((shard) => [shard.id, shard]));
    const groups = groupsOf(map);
    this.#members = new Map(groups.map(([id, { members }]) => [id, members.map(({ node }) => node)]));
    this.#replicas = new Map(
      groups.map(([id, group]) => [id, [...group.members, ...group.joining].map(({ node }) => node)]),
    );
    for (const listener of [...this.#listeners]) listener();
  }
}
