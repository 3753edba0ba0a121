/** What an undo has to change, before its new shards are placed. */

import type { GroupId, NodeId } from '../../../raft/index.ts';
import type { ShardResize, SlotMove } from '../../model/plan.ts';
import type { ShardEntry, ShardMap, ShardWeight } from '../../model/shard-map.ts';
import type { ShareBy } from '../../model/slot-stats.ts';
import { planResizes } from '../resize-planner.ts';

export interface UndoSteps {
  readonly moves: readonly SlotMove[];
  /** The new shards by their number of replicas. Null stands for as many as the other shards have. */
  readonly created: ReadonlyMap<number | null, readonly GroupId[]>;
  readonly retiring: readonly GroupId[];
  readonly resizes: readonly ShardResize[];
  /** Only the weights that change. */
  readonly weights: readonly ShardWeight[];
  readonly by: ShareBy;
  readonly warnings: readonly string[];
}

export const shardOf = (map: ShardMap, id: GroupId): ShardEntry | undefined =>
  map.shards.find((shard) => shard.id === id);

export const replicasWarning = (reason: string): string => `the number of replicas is not restored: ${reason}`;

/** Plans the given number of replicas for each shard. Too few nodes only cause a warning, so that the slots still return. */
export function restoreReplicas(
  map: ShardMap,
  wanted: readonly (readonly [shard: ShardEntry, replicas: number])[],
  downNodes: readonly NodeId[],
): Pick<UndoSteps, 'resizes' | 'warnings'> {
  const [resizes, warnings]: [ShardResize[], string[]] = [[], []];
  for (const replicas of new Set(wanted.map(([, size]) => size))) {
    const shards = wanted.filter(([, size]) => size === replicas).map(([shard]) => shard);
    const planned = planResizes(map, shards, { replicas, isUp: (node) => !downNodes.includes(node), excluded: [] });
    if (planned.ok) resizes.push(...planned.resizes);
    else warnings.push(replicasWarning(planned.missing));
  }
  return { resizes, warnings };
}
