/** Reshards to one shard fewer when a shard already has no slots. The plan has no moves but must still retire it. */
import { formatSlots, type ShardMap } from '../../../../src/shardctrl/index.ts';
import { submitAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import { allButLargest, largestShard, reshard, splitOff } from '../helpers/small-reshards.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const shardWithoutSlots: Scenario = {
  randomLabel: 'shard without slots',
  probability: 0.1,
  async play(context) {
    const map = healthyMap(context);
    if (map === null || !(await splitOff(context, map, 1, TIMEOUT_MS)) || !(await giveBack(context, map))) return;
    await reshard(context, { shards: map.shards.length, exclude_shards: allButLargest(map), dry_run: false });
  },
};

/** Moves all slots off the shard added since `before`. Returns false if that is rejected or the run fails. */
async function giveBack(context: ScenarioContext, before: ShardMap): Promise<boolean> {
  const { cluster, until, fail } = context;
  const slotsOfNew = () =>
    newestMap(cluster.nodes)!.shards.flatMap(({ id, slots }) =>
      before.shards.some((old) => old.id === id) ? [] : slots,
    );
  if (slotsOfNew().length === 0) return false;
  const request = {
    slots: formatSlots(slotsOfNew()),
    to: largestShard(before),
    dry_run: false,
    max_pause_ms: TIMEOUT_MS,
  };
  if (!(await submitAdmin(context, (admin) => [admin.move(request, TIMEOUT_MS)]))) return false;
  if (
    await until(
      () => slotsOfNew().length === 0 && cluster.isControllerIdle() && cluster.isSettled(),
      RECOVERY_TIMEOUT_MS,
    )
  )
    return true;
  fail(`slots ${request.slots} did not move back to ${request.to}: ${cluster.describe()}`);
  return false;
}
