/** The changes that turn the shard map of one epoch into the next. Deltas are stored as JSON in the epoch history. */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { inSameNode } from '../../raft/transport/worker-id.ts';
import type { Quota } from './quotas.ts';
import type { ReadOnlyList } from './read-only.ts';
import type { Restore } from './restore.ts';
import {
  CONTROLLER_GROUP,
  compareNodeIds,
  type GroupMembers,
  groupOf,
  type InPlaceRebuild,
  incarnationOf,
  isReplacing,
  ledBy,
  type NodeEntry,
  newShardEntry,
  type PlacedShard,
  reusableId,
  type ShardMap,
  type ShardMember,
  type ShardWeight,
} from './shard-map.ts';
import { includesSlots, NO_SLOTS, type SlotRanges, subtractSlots, unionSlots } from './slot-ranges.ts';

/** A full map is stored at this interval, which bounds the deltas replayed to reconstruct an old epoch. */
export const FULL_MAP_EVERY = 64;

/** An older incarnation is still rejected, but is no longer told that it was replaced. */
const REPLACED_KEPT = 64;
/** If more drained ids than this have not returned, the removal of the oldest becomes permanent. */
const MAX_REUSABLE_IDS = 256;

export type MapDelta =
  | { readonly kind: 'owner'; readonly slots: SlotRanges; readonly from: GroupId; readonly to: GroupId }
  /** Adds a node, or updates its addresses and labels. */
  | { readonly kind: 'node'; readonly node: NodeEntry }
  | { readonly kind: 'shards'; readonly shards: readonly PlacedShard[] }
  /** Replaces the group's list of joining replicas. */
  | { readonly kind: 'joining'; readonly group: GroupId; readonly joining: readonly ShardMember[] }
  /** Records a completed membership change. */
  | { readonly kind: 'members'; readonly group: GroupId; readonly members: readonly ShardMember[] }
  /** Sets the preferred leader. */
  | { readonly kind: 'first'; readonly group: GroupId; readonly node: NodeId; readonly pinned: boolean }
  | { readonly kind: 'replicas'; readonly group: GroupId; readonly replicas: number }
  /** Unlisted shards keep their weight. */
  | { readonly kind: 'weights'; readonly weights: readonly ShardWeight[] }
  | { readonly kind: 'restore'; readonly restore: Restore }
  | { readonly kind: 'audit'; readonly prefixes: readonly string[] }
  | { readonly kind: 'quotas'; readonly quotas: readonly Quota[] }
  | { readonly kind: 'read_only'; readonly list: ReadOnlyList }
  | { readonly kind: 'level'; readonly level: number; readonly targetLevel: number }
  /** Replaces the group's list of in-place rebuilds. */
  | { readonly kind: 'rebuilds'; readonly group: GroupId; readonly rebuilds: readonly InPlaceRebuild[] }
  | { readonly kind: 'replacing'; readonly node: NodeId }
  /** Ends a replacement. The incarnation is unchanged if the original node has returned. */
  | { readonly kind: 'readmitted'; readonly node: NodeId; readonly incarnation: string }
  /** Replaces the whole map, including its epoch. */
  | { readonly kind: 'recovered'; readonly map: ShardMap }
  | { readonly kind: 'draining'; readonly node: NodeId; readonly reusable?: true }
  | { readonly kind: 'drain_cancelled'; readonly node: NodeId }
  /** Makes the removal of a draining or removed node permanent. */
  | { readonly kind: 'barred'; readonly node: NodeId }
  | { readonly kind: 'gone'; readonly node: NodeId }
  | { readonly kind: 'retired'; readonly shard: GroupId };

export type EpochRow =
  { readonly kind: 'full'; readonly map: ShardMap } | { readonly kind: 'delta'; readonly delta: MapDelta };

export type OwnerChange = Extract<MapDelta, { readonly kind: 'owner' }>;

/** The slots that changed owner between two consecutive epochs, or null. An epoch has at most one such change. */
export function ownerChange(before: ShardMap, after: ShardMap): OwnerChange | null {
  const slotsBefore = (id: GroupId): SlotRanges => before.shards.find((shard) => shard.id === id)?.slots ?? NO_SLOTS;
  for (const { id, slots } of after.shards) {
    const gained = subtractSlots(slots, slotsBefore(id));
    if (gained.length === 0) continue;
    const from = before.shards.find((shard) => includesSlots(shard.slots, gained));
    return from === undefined ? null : { kind: 'owner', slots: gained, from: from.id, to: id };
  }
  return null;
}

/** Returns the map of the next epoch. */
export function nextMap(map: ShardMap, delta: MapDelta): ShardMap {
  return { ...map, epoch: map.epoch + 1, ...changedFields(map, delta) };
}

function changedFields(map: ShardMap, delta: MapDelta): Partial<ShardMap> {
  switch (delta.kind) {
    case 'owner':
      return {
        shards: map.shards.map((shard) => {
          if (shard.id === delta.from) return { ...shard, slots: subtractSlots(shard.slots, delta.slots) };
          if (shard.id !== delta.to) return shard;
          const { splitFrom: _, ...formed } = shard;
          return { ...formed, slots: unionSlots(shard.slots, delta.slots) };
        }),
      };
    case 'node': {
      const others = map.nodes.filter((node) => node.id !== delta.node.id);
      const nodes = [...others, delta.node].sort((a, b) => compareNodeIds(a.id, b.id));
      return { nodes, ...(map.gone.includes(delta.node.id) && withReusedId(map, delta.node.id)) };
    }
    case 'shards': {
      const added = delta.shards.map((shard) => newShardEntry(shard, NO_SLOTS));
      return { shards: [...map.shards, ...added].sort((a, b) => a.id - b.id) };
    }
    case 'retired':
      return { shards: map.shards.filter((shard) => shard.id !== delta.shard) };
    case 'joining':
      return withGroup(map, delta.group, { joining: delta.joining });
    case 'members': {
      const { members, pinned, avoids } = groupOf(map, delta.group)!;
      const staysPinned = pinned && delta.members[0]?.replica === members[0]?.replica;
      return withGroup(map, delta.group, {
        members: delta.members,
        joining: [],
        hasInitialMembers: false,
        pinned: staysPinned,
        // Adding a member overrides an earlier exclusion of its node.
        avoids: avoids.filter((node) => !delta.members.some((member) => inSameNode(member.node, node))),
      });
    }
    case 'first': {
      const { members } = groupOf(map, delta.group)!;
      return withGroup(map, delta.group, { members: ledBy(members, delta.node), pinned: delta.pinned });
    }
    case 'replicas':
      return withGroup(map, delta.group, { replicas: delta.replicas });
    case 'weights': {
      const weights = new Map(delta.weights);
      return { shards: map.shards.map((shard) => ({ ...shard, weight: weights.get(shard.id) ?? shard.weight })) };
    }
    case 'restore':
      return { restore: delta.restore };
    case 'audit':
      return { auditedPrefixes: delta.prefixes };
    case 'quotas':
      return { quotas: delta.quotas };
    case 'read_only':
      return { readOnly: delta.list };
    case 'level':
      return { level: delta.level, targetLevel: delta.targetLevel };
    case 'rebuilds':
      return withGroup(map, delta.group, { rebuilds: delta.rebuilds });
    case 'replacing':
      return { replacing: [...(map.replacing ?? []), delta.node] };
    case 'readmitted':
      return { ...withoutReplacement(map, delta.node), ...withIncarnation(map, delta.node, delta.incarnation) };
    case 'recovered':
      return delta.map;
    case 'draining':
      return {
        draining: [...map.draining, delta.node],
        ...withoutReplacement(map, delta.node),
        ...(delta.reusable ? withReusable(map, delta.node, 0) : withoutReusable(map, delta.node)),
      };
    case 'drain_cancelled':
      return { draining: map.draining.filter((node) => node !== delta.node), ...withoutReusable(map, delta.node) };
    case 'barred':
      return withoutReusable(map, delta.node);
    case 'gone':
      return {
        nodes: map.nodes.filter((node) => node.id !== delta.node),
        draining: map.draining.filter((node) => node !== delta.node),
        gone: [...map.gone, delta.node],
        ...(reusableId(map, delta.node) && withReusable(map, delta.node, map.epoch + 1)),
      };
  }
}

const withoutReusable = ({ reusable }: ShardMap, node: NodeId): Partial<ShardMap> =>
  reusable === undefined ? {} : { reusable: reusable.filter(({ id }) => id !== node) };

function withReusable(map: ShardMap, id: NodeId, removedEpoch: number): Partial<ShardMap> {
  const { reusable: others = [] } = withoutReusable(map, id);
  return { reusable: [...others, { id, incarnation: incarnationOf(map, id)!, removedEpoch }].slice(-MAX_REUSABLE_IDS) };
}

/** Once a new incarnation has the id, the drained incarnation is fenced like any other that was replaced. */
export const withReusedId = (map: ShardMap, id: NodeId): Partial<ShardMap> => ({
  ...withoutReusable(map, id),
  gone: map.gone.filter((other) => other !== id),
  replaced: [...(map.replaced ?? []), reusableId(map, id)!.incarnation].slice(-REPLACED_KEPT),
});

const withoutReplacement = (map: ShardMap, node: NodeId): Partial<ShardMap> =>
  isReplacing(map, node) ? { replacing: map.replacing?.filter((other) => other !== node) } : {};

function withIncarnation(map: ShardMap, id: NodeId, incarnation: string): Partial<ShardMap> {
  const previous = incarnationOf(map, id)!;
  if (previous === incarnation) return {};
  return {
    nodes: map.nodes.map((node) => (node.id === id ? { ...node, incarnation } : node)),
    replaced: [...(map.replaced ?? []), previous].slice(-REPLACED_KEPT),
  };
}

const LOST_PREFIX = 'lost-';

export const isDeclaredLost = ({ incarnation }: NodeEntry): boolean => incarnation.startsWith(LOST_PREFIX);

/** Starts replacing the nodes, and fences their disks at once by registering incarnations that no process has. */
export function declareLost(map: ShardMap, lost: readonly NodeId[]): ShardMap {
  let next: ShardMap = { ...map, replacing: lost };
  for (const node of map.nodes) {
    if (!lost.includes(node.id) || isDeclaredLost(node)) continue;
    next = { ...next, ...withIncarnation(next, node.id, LOST_PREFIX + node.incarnation) };
  }
  return next;
}

function withGroup(map: ShardMap, group: GroupId, change: Partial<GroupMembers>): Partial<ShardMap> {
  if (group === CONTROLLER_GROUP) return { controller: { ...map.controller, ...change } };
  return { shards: map.shards.map((shard) => (shard.id === group ? { ...shard, ...change } : shard)) };
}
