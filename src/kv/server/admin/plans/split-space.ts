/**
 * Finds the shards that their nodes have the resources to split. A new shard shares the source's files at first, but
 * may rewrite all of them before it has deleted the other shards' keys. It also needs a replica on each node of the
 * source, even if it then moves elsewhere. A copy needs only the space of the slots that move.
 */

import type { GroupId, NodeId } from '../../../../raft/index.ts';
import { type DemandView, type DraftResult, Headroom, nodesOf, type PlanDraft } from '../../../../shardctrl/index.ts';

export interface SplitSources {
  readonly splitSources: readonly GroupId[];
  /** The shards that cannot be split, each with the node and the resource that prevent it. */
  readonly unsplittable: readonly (readonly [shard: GroupId, reason: string])[];
}

export const NO_SPLIT_SOURCES: SplitSources = { splitSources: [], unsplittable: [] };

/** Returns the shards that a plan may split. `draftWith` drafts the plan, given the shards that it may split. */
export function findSplitSources(
  view: DemandView,
  draftWith: (splitSources: readonly GroupId[]) => DraftResult,
): SplitSources {
  const { map } = view;
  const unsplittable: [GroupId, string][] = [];
  // Without one source the planner may choose another, which has to be checked in turn.
  for (let splitSources = map.shards.map(({ id }) => id); ;) {
    const result = draftWith(splitSources);
    if (!result.ok || result.draft.newShards.length === 0) return NO_SPLIT_SOURCES;
    const shortages = shortagesOf(view, result.draft);
    if (shortages.size === 0) return { splitSources, unsplittable };
    unsplittable.push(...shortages);
    splitSources = splitSources.filter((id) => !shortages.has(id));
  }
}

/** Admits the draft's sources one by one, and returns the reason for each that does not fit. */
function shortagesOf({ map, capacity }: DemandView, { newShards }: PlanDraft): Map<GroupId, string> {
  const headroom = new Headroom(map, capacity);
  const shortages = new Map<GroupId, string>();
  for (const source of map.shards) {
    const children = newShards.filter(({ splitFrom }) => splitFrom === source.id).length;
    const bytesOn = (node: NodeId): number =>
      children * (capacity.disks.get(node)?.replicas.find(({ group }) => group === source.id)?.bytes ?? 0);
    const shortage = headroom.shortageFor(nodesOf(source), bytesOn, children);
    if (shortage !== null) shortages.set(source.id, shortage);
    else for (const node of nodesOf(source)) headroom.add(node, bytesOn(node), children);
  }
  return shortages;
}
