/**
 * A shard that holds next to nothing is merged away by keys or bytes: its slots have to go somewhere, although they even out nothing (F58).
 * Amid faults a shard that goes has thousands of slots, and the empty ones go along with those between them.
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
