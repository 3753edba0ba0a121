/**
 * Decides how large a group should be, and by which steps it gets there without tolerating fewer failures on the way.
 * See "Growth" in docs/design/controller.md.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { REPLICAS_DEFAULT } from '../model/limits.ts';
import {
  CONTROLLER_GROUP,
  controllerSize,
  countNodes,
  type GroupMembers,
  isMember,
  type NodeEntry,
  nodesOf,
  type ShardMap,
} from '../model/shard-map.ts';
import {
  chooseMembers,
  entriesOf,
  type GroupTolerance,
  lowestOf,
  NO_TOLERANCE,
  toleranceOn,
  tolerates,
} from '../planner/failure-domains.ts';
import { eligibleNodes } from '../planner/placement.ts';

const NO_LOAD: ReadonlyMap<NodeId, number> = new Map();

/** True if some shard is meant to survive two failed nodes. That is of little use unless the controller does too. */
const hasLargeShards = ({ shards }: ShardMap): boolean => shards.some(({ replicas }) => replicas >= 5);

/** The number of members that a group should have if `nodes` can host it. */
export function desiredSize(map: ShardMap, group: GroupId, entry: GroupMembers, nodes: readonly NodeEntry[]): number {
  if (group !== CONTROLLER_GROUP) return Math.min(entry.replicas, countNodes(nodes));
  const size = controllerSize(countNodes(nodes));
  if (size <= REPLICAS_DEFAULT || hasLargeShards(map)) return size;
  // With the zones a, a, a, b, c, five members would have their majority in one. Three members survive the loss of any
  // zone, and as many failed nodes as the shards do.
  const members = nodes.filter(({ id }) => isMember(entry, id));
  const keep = toleranceOn(chooseMembers([nodes], NO_LOAD, { size: REPLICAS_DEFAULT, keep: NO_TOLERANCE })!);
  const isAsGood = (lists: readonly (readonly NodeEntry[])[]): boolean =>
    tolerates(chooseMembers(lists, NO_LOAD, { size, keep })!, keep);
  return isAsGood([members, nodes]) || isAsGood([nodes]) ? size : REPLICAS_DEFAULT;
}

/**
 * The tolerance that a group must keep when it grows to a size that an operator has chosen. It is below the present one
 * only if no nodes of the cluster would keep that. Nodes that are down or full count, so that the group waits for them.
 */
export function toleranceToKeep(
  map: ShardMap,
  entry: GroupMembers,
  size: number,
  excluded: readonly NodeId[] = [],
): GroupTolerance {
  const members = entriesOf(map, nodesOf(entry));
  const keep = toleranceOn(members);
  const others = eligibleNodes(map, entry).filter(({ id }) => !excluded.includes(id));
  const best = chooseMembers([members, others], NO_LOAD, { size, keep });
  return best === null ? keep : lowestOf([keep, toleranceOn(best)]);
}

/**
 * The fewest nodes to add in one change, on the way to `size` members. A fourth member raises the majority to three, so on
 * three hosts it must come together with the fifth. Empty if `candidates` allow no step that keeps the tolerance.
 */
export function nextGrowth(
  map: ShardMap,
  group: GroupId,
  entry: GroupMembers,
  size: number,
  candidates: readonly NodeEntry[],
  load: ReadonlyMap<NodeId, number>,
): NodeId[] {
  const members = entriesOf(map, nodesOf(entry));
  const isController = group === CONTROLLER_GROUP;
  for (let step = members.length + 1; step <= size; step++) {
    // Four members tolerate no more failures than three, and the controller's replicas are copied in no time.
    if (isController && step === 4) continue;
    const isRequested = isController ? hasLargeShards(map) : step === entry.replicas;
    const keep = isRequested ? toleranceToKeep(map, entry, step) : toleranceOn(members);
    const chosen = chooseMembers([members, candidates], load, { size: step, keep });
    if (chosen !== null && tolerates(chosen, keep)) return chosen.slice(members.length).map(({ id }) => id);
  }
  return [];
}
