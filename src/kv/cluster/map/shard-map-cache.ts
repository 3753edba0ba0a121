/**
 * Holds the latest shard map known to this node, indexed for routing.
 *
 * A destination shard serves migrated slots one controller commit before the map shows it. Ownership hints bridge that
 * gap. A wrong hint only costs a retry, because shards check ownership when they apply a request.
 */

import type { GroupId, NodeId } from '../../../raft/index.ts';
import {
  ALL_SLOTS,
  activeLevel,
  containsSlot,
  eachSlot,
  FIRST_LEVEL,
  groupsOf,
  intersectSlots,
  isFormed,
  NO_QUOTAS,
  NO_READ_ONLY,
  NO_SLOTS,
  type Quota,
  type ReadOnlyList,
  type ShardEntry,
  type ShardMap,
  SLOT_COUNT,
  type SlotRanges,
  subtractSlots,
  type Tombstone,
  unionSlots,
} from '../../../shardctrl/index.ts';
import { slotOfRange } from '../../api/data/key-range.ts';
import type { KeyRange } from '../../api/data/keys.ts';
import { type ApiError, upgradeRequired } from '../../api/result.ts';
import type { NodeLevels } from './node-levels.ts';

const NO_NODES: readonly NodeId[] = [];

export class ShardMapCache {
  /** What `AutoFinalizer` is waiting for, as part of `levelError`. */
  levelObstacle: string | null = null;
  #map: ShardMap | null = null;
  #owner = new Int32Array(SLOT_COUNT);
  /** The slots whose owner comes from a hint. Kept as ranges for speed: requests wait while a hint is applied. */
  #hinted = NO_SLOTS;
  #shards = new Map<GroupId, ShardEntry>();
  #members = new Map<GroupId, readonly NodeId[]>();
  #replicas = new Map<GroupId, readonly NodeId[]>();
  #retired: readonly GroupId[] = [];
  #histories = new Map<GroupId, Tombstone>();
  readonly #listeners = new Set<() => void>();
  readonly #levels: Pick<NodeLevels, 'min' | 'lowestServed'>;

  constructor(levels = { min: FIRST_LEVEL, lowestServed: FIRST_LEVEL }) {
    this.#levels = levels;
  }

  get map(): ShardMap | null {
    return this.#map;
  }

  /** Ids of shards that were permanently removed. */
  get retired(): readonly GroupId[] {
    return this.#retired;
  }

  /** Returns the tombstone of a shard that retired with a change history, which may have expired since. */
  retiredHistory(id: GroupId): Tombstone | undefined {
    return this.#histories.get(id);
  }

  /** 0 before the first map. */
  get epoch(): number {
    return this.#map?.epoch ?? 0;
  }

  /** The cluster's active feature level; the first level before the first map. */
  get level(): number {
    return activeLevel(this.#map);
  }

  get quotas(): readonly Quota[] {
    return this.#map?.quotas ?? NO_QUOTAS;
  }

  get readOnly(): ReadOnlyList {
    return this.#map?.readOnly ?? NO_READ_ONLY;
  }

  /** The error for a request that needs the shard map while this node has none. Null once it has a map. */
  get noMapError(): ApiError | null {
    return this.#map === null ? { code: 'unavailable', detail: 'this node has no shard map yet' } : null;
  }

  /**
   * The error for a data request while the cluster is below the level of the previous release, whose features requests
   * use without a check. Null from that level on, and before the first map.
   */
  get levelError(): ApiError | null {
    const { lowestServed } = this.#levels;
    if (this.#map === null || this.level >= lowestServed) return null;
    const state = `keys are not served until the cluster has raised its feature level from ${this.level} to ${lowestServed}`;
    return { code: 'unavailable', detail: this.levelObstacle ? `${state}: waiting for ${this.levelObstacle}` : state };
  }

  /** Returns null if `level` is active, and otherwise the error for a request that uses `feature`. */
  requireLevel(level: number, feature: string): ApiError | null {
    if (level <= this.level) return null;
    if (this.#map === null) return this.noMapError;
    if (level <= this.#levels.lowestServed) return this.levelError;
    // The map may be stale, but a level cannot be active unless this node's data directory requires it.
    if (level > this.#levels.min) return upgradeRequired(feature).error;
    return { code: 'unavailable', detail: `cannot use ${feature} yet: 'quorate upgrade finalize' has not completed` };
  }

  /** The error for a request whose slot is closed by a restore, which is too slow to wait for. Otherwise null. */
  get restoreError(): ApiError | null {
    if (this.#map?.restore?.phase !== 'loading') return null;
    return { code: 'unavailable', detail: 'the cluster is closed while a backup is being restored' };
  }

  /** Returns the shard to route the slot to, or 0 before the first map. */
  ownerOf(slot: number): GroupId {
    return this.#owner[slot]!;
  }

  /** Returns the shards that own any of the slots, by the map or by a hint. */
  ownersOf(wanted: SlotRanges): ShardEntry[] {
    const hinted = new Set(Array.from(eachSlot(intersectSlots(this.#hinted, wanted)), (slot) => this.#owner[slot]!));
    return this.map?.shards.filter(({ id, slots }) => hinted.has(id) || intersectSlots(slots, wanted).length > 0) ?? [];
  }

  /** Returns the shards that can have keys of the range. */
  ownersOfRange(range: KeyRange): GroupId[] {
    const slot = slotOfRange(range);
    return slot === null ? this.ownersOf(ALL_SLOTS).map(({ id }) => id) : [this.ownerOf(slot)];
  }

  /** Routes the slots to `shard`. `epoch` is from before the cutover; the hint is ignored if the map is newer. */
  hintOwner(slots: SlotRanges, shard: GroupId, epoch: number): void {
    const entry = this.#shards.get(shard);
    if (epoch < this.epoch || entry === undefined) return;
    this.#hinted = unionSlots(this.#hinted, subtractSlots(slots, entry.slots));
    for (const [first, last] of slots) this.#owner.fill(shard, first, last + 1);
  }

  /** Reverts to the map's owner after the hinted shard has rejected the slot. */
  dropHint(slot: number, shard: GroupId): void {
    if (this.#owner[slot] !== shard || !containsSlot(this.#hinted, slot)) return;
    this.#hinted = subtractSlots(this.#hinted, [[slot, slot]]);
    this.#owner[slot] = this.#map!.shards.find(({ slots }) => containsSlot(slots, slot))?.id ?? 0;
  }

  shard(id: GroupId): ShardEntry | undefined {
    return this.#shards.get(id);
  }

  /** False for a shard that is retired or still awaits its split. Its replicas need not have a leader. */
  isActive(id: GroupId): boolean {
    return isFormed(this.shard(id)) && !this.retired.includes(id);
  }

  /** Returns the member nodes of a shard or the controller. */
  membersOf(id: GroupId): readonly NodeId[] {
    return this.#members.get(id) ?? NO_NODES;
  }

  /**
   * Returns the members and the joining nodes. A group commits a membership change before the map shows it, so a
   * joining node may already be the leader.
   */
  replicasOf(id: GroupId): readonly NodeId[] {
    return this.#replicas.get(id) ?? NO_NODES;
  }

  /** Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Installs `map` if it is newer than the current one. */
  offer(map: ShardMap, retired: readonly GroupId[], histories: readonly Tombstone[]): void {
    if (this.#map !== null && map.epoch <= this.#map.epoch) return;
    const owner = new Int32Array(SLOT_COUNT);
    for (const shard of map.shards) for (const [first, last] of shard.slots) owner.fill(shard.id, first, last + 1);
    // Keep hints for slots that the next map leaves unchanged. After a skipped epoch the slots may have moved again.
    const hinted = map.epoch === this.epoch + 1 ? this.#hinted : NO_SLOTS;
    const keptIn = ({ id, slots }: ShardEntry): SlotRanges =>
      intersectSlots(intersectSlots(hinted, slots), this.#shards.get(id)?.slots ?? NO_SLOTS);
    this.#hinted = map.shards.map(keptIn).reduce(unionSlots, NO_SLOTS);
    for (const [first, last] of this.#hinted) owner.set(this.#owner.subarray(first, last + 1), first);
    this.#map = map;
    this.#retired = retired;
    this.#histories = new Map(histories.map((tombstone) => [tombstone.shard, tombstone]));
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
