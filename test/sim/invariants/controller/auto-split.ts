/** Checks that an automatic split divides the data of one oversized shard, by checkpoint. */
import type { ClusterSettings, PlanState } from '../../../../src/shardctrl/index.ts';

/** Returns the violation in a plan that has just started, or null. */
export function checkAutoSplit(
  { id, kind, cause, moves, balance }: PlanState,
  settings: ClusterSettings,
): string | null {
  if (kind !== 'reshard' || cause === undefined) return null;
  if (moves.length !== 1 || !moves[0]!.split) return `automatic plan ${id} is not a single split`;
  const [before, after] = balance.find(({ shard }) => shard === moves[0]!.from)!.bytes!;
  const limit = settings.autoSplitBytes ?? Number.POSITIVE_INFINITY;
  if (before <= limit) return `automatic plan ${id} splits ${before} bytes, but the limit is ${limit}`;
  return after > 0 && after < before ? null : `automatic plan ${id} leaves one side empty`;
}
