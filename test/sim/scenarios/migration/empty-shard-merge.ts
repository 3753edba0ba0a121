/**
 * Merges away an almost empty shard by keys or bytes. Its slots must move even though they do not affect the balance.
 */
import { TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import { bystanders, reshard, splitOff } from '../helpers/small-reshards.js';
import type { Epilogue } from '../scenario.js';

export const hollowShard: Epilogue = {
  name: 'hollow shard',
  likelihood: 0.04,
  async play(stage, random) {
    const map = unharmedMap(stage);
    if (map === null || !(await splitOff(stage, map, 1, TIMEOUT_MS))) return;
    await reshard(stage, {
      shards: map.shards.length,
      by: random.pick(['keys', 'bytes']),
      exclude_shards: bystanders(map),
      max_pause_ms: TIMEOUT_MS,
      dry_run: false,
    });
  },
};
