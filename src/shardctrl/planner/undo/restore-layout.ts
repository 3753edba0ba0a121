/** Finds the steps from the current shard map to a saved layout. */

import type { GroupId, NodeId } from '../../../raft/index.ts';
import { MAX_SHARDS, WEIGHT_DEFAULT } from '../../model/limits.ts';
import { groupMoves, type SlotMove } from '../../model/plan.ts';
import type { SavedLayout, SavedShard } from '../../model/saved-layout.ts';
import { activeNodes, countNodes, type ShardMap, type ShardWeight, shardName } from '../../model/shard-map.ts';
import { countSlots, eachSlot, SLOT_COUNT } from '../../model/slot-ranges.ts';
import { replicasWarning, restoreReplicas, type UndoSteps } from './undo-steps.ts';

export interface UndoTarget {
  readonly layout: SavedLayout;
  /** The shards whose number of replicas a membership change in flight may change, each with the new number. */
  readonly resizing: readonly (readonly [shard: GroupId, replicas: number])[];
}

/** @param nextShard the lowest shard id never used */
export function restoreLayout(
  map: ShardMap,
  nextShard: GroupId,
  { layout, resizing }: UndoTarget,
  downNodes: readonly NodeId[],
): UndoSteps {
  const current = new Map(map.shards.map((shard) => [shard.id, shard]));
  const successors = matchShards(map, layout);
  let unusedId = nextShard;
  const targets = layout.shards.map((shard): SavedShard => ({ ...shard, id: successors.get(shard.id) ?? unusedId++ }));
  const pendingSizes = new Map(resizing);
  const wrongSize = targets.flatMap(({ id, replicas }) => {
    const shard = current.get(id);
    if (shard === undefined) return [];
    // A membership change in flight may succeed or not, so both outcomes must have the saved size.
    const size = shard.replicas === replicas ? (pendingSizes.get(id) ?? replicas) : shard.replicas;
    // Automatic repair adds missing members. Surplus members remain if a plan stopped between a split and its resize.
    return size !== replicas || shard.members.length > replicas
      ? [[{ ...shard, replicas: size }, replicas] as const]
      : [];
  });
  const resized = restoreReplicas(map, wrongSize, downNodes);
  const added = targets.filter(({ id }) => !current.has(id));
  const { created, warnings } = sizeNewShards(map, added, downNodes);
  const remaining = new Set(successors.values());
  return {
    moves: movesTo(map, targets),
    created,
    retiring: [...current.keys()].filter((id) => !remaining.has(id)),
    resizes: resized.resizes,
    weights: targets.flatMap(({ id, weight }): ShardWeight[] =>
      weight === (current.get(id)?.weight ?? WEIGHT_DEFAULT) ? [] : [[id, weight]],
    ),
    by: layout.by,
    warnings: [...resized.warnings, ...warnings],
  };
}

/** One move per pair of shards, for the slots that `targets` gives to another shard than the map does. */
function movesTo(map: ShardMap, targets: readonly SavedShard[]): SlotMove[] {
  const owners = new Uint32Array(SLOT_COUNT);
  for (const { id, slots } of map.shards) for (const [first, last] of slots) owners.fill(id, first, last + 1);
  const transfers = targets.flatMap(({ id, slots }) =>
    Array.from(eachSlot(slots), (slot) => ({ slot, from: owners[slot]!, to: id })),
  );
  return groupMoves(transfers.filter(({ from, to }) => from !== to));
}

/**
 * Maps the id of each saved shard to the existing shard that will own its slots. A shard that still exists keeps its
 * role. A retired shard is replaced by a later shard that has some of its slots, the largest overlaps first. A repeated
 * undo thus continues to fill the shards that its earlier attempt created. Saved shards without an entry must be created.
 */
function matchShards(map: ShardMap, layout: SavedLayout): Map<GroupId, GroupId> {
  const spare = new Set(map.shards.map(({ id }) => id));
  const successors = new Map<GroupId, GroupId>();
  function match(saved: GroupId, existing: GroupId): void {
    if (!successors.has(saved) && spare.delete(existing)) successors.set(saved, existing);
  }
  for (const { id } of layout.shards) match(id, id);
  const overlaps = movesTo(map, layout.shards).map(({ from, to, slots }) => ({ from, to, count: countSlots(slots) }));
  for (const { from, to } of overlaps.sort((a, b) => b.count - a.count)) match(to, from);
  // Without an overlap a new shard is better, because it can be split off instead of copied. That does not apply to a
  // shard without slots, or if the new and the retiring shards together would exceed the limit.
  const isFull = layout.shards.length + spare.size > MAX_SHARDS;
  for (const { id, slots } of layout.shards) {
    const [existing] = spare;
    if (existing !== undefined && (isFull || slots.length === 0)) match(id, existing);
  }
  return successors;
}

/** A new shard whose saved number of replicas needs more nodes than are up gets as many as the other shards have. */
function sizeNewShards(
  map: ShardMap,
  shards: readonly SavedShard[],
  downNodes: readonly NodeId[],
): Pick<UndoSteps, 'created' | 'warnings'> {
  const nodes = activeNodes(map);
  const usual = Math.max(...map.shards.map(({ replicas }) => replicas));
  const most = Math.max(
    countNodes(nodes.filter(({ id }) => !downNodes.includes(id))),
    Math.min(usual, countNodes(nodes)),
  );
  const created = new Map<number | null, GroupId[]>();
  for (const { id, replicas } of shards) {
    const size = replicas <= most ? replicas : null;
    created.getOrInsert(size, []).push(id);
  }
  const short = shards.find(({ replicas }) => replicas > most && replicas !== usual);
  const reason = short && `${shardName(short.id)} cannot have ${short.replicas} replicas: too few nodes are up`;
  return { created, warnings: reason === undefined ? [] : [replicasWarning(reason)] };
}
