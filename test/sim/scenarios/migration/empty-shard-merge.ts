/**
 * Merges away an almost empty shard by keys or bytes. Its slots must move even though they do not affect the balance.
 */
import { TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import { allButLargest, reshard, splitOff } from '../helpers/small-reshards.ts';
import type { Scenario } from '../scenario.ts';

export const emptyShardMerge: Scenario = {
  randomLabel: 'hollow shard',
  probability: 0.04,
  async play(context, random) {
    const map = healthyMap(context);
    if (map === null || !(await splitOff(context, map, 1, TIMEOUT_MS))) return;
    await reshard(context, {
      shards: map.shards.length,
      by: random.pick(['keys', 'bytes']),
      exclude_shards: allButLargest(map),
      max_pause_ms: TIMEOUT_MS,
      dry_run: false,
    });
  },
};
