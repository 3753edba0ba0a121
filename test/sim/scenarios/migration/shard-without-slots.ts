/** Reshards to one shard fewer when a shard already has no slots. The plan has no moves but must still retire it. */
import { formatSlots, type ShardMap } from '../../../../src/shardctrl/index.js';
import { ask, TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { newestMap } from '../../cluster/newest-map.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import { bystanders, largestShard, reshard, splitOff } from '../helpers/small-reshards.js';
import type { Epilogue, Stage } from '../scenario.js';

export const shardWithoutSlots: Epilogue = {
  name: 'shard without slots',
  likelihood: 0.1,
  async play(stage) {
    const map = unharmedMap(stage);
    if (map === null || !(await splitOff(stage, map, 1, TIMEOUT_MS)) || !(await giveBack(stage, map))) return;
    await reshard(stage, { shards: map.shards.length, exclude_shards: bystanders(map), dry_run: false });
  },
};

/** Moves all slots off the shard added since `before`. Returns false if that is rejected or the run fails. */
async function giveBack(stage: Stage, before: ShardMap): Promise<boolean> {
  const { cluster, until, fail } = stage;
  const slotsOfNew = () =>
    newestMap(cluster.nodes)!.shards.flatMap(({ id, slots }) =>
      before.shards.some((old) => old.id === id) ? [] : slots,
    );
  if (slotsOfNew().length === 0) return false;
  const order = {
    slots: formatSlots(slotsOfNew()),
    to: largestShard(before),
    dry_run: false,
    max_pause_ms: TIMEOUT_MS,
  };
  if (!(await ask(stage, (admin) => [admin.move(order, TIMEOUT_MS)]))) return false;
  if (await until(() => slotsOfNew().length === 0 && cluster.planOver() && cluster.inOrder(), CALM_LIMIT_MS))
    return true;
  fail(`slots ${order.slots} did not move back to ${order.to}: ${cluster.describe()}`);
  return false;
}
