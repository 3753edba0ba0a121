/**
 * Changes the leaders of the controller and of both shards during a copy that takes several calls. The copy must resume
 * without skipping a key, and must no longer be resumable when its slots are frozen.
 */
import { CONTROLLER_GROUP } from '../../../../src/shardctrl/index.ts';
import { isResumable } from '../../../../src/shardctrl/model/plan.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { atFirstCutover } from '../helpers/cutover-trigger.ts';
import { beginMove, prepareMove, untilMoved } from '../helpers/slot-move.ts';
import { controllerOf } from '../helpers/small-reshards.ts';
import type { Scenario } from '../scenario.ts';

const KEYS = 8;
const VALUE_BYTES = 2_000;
const RATE_BYTES = 2 * VALUE_BYTES;

export const resumedCopy: Scenario = {
  randomLabel: 'resumed copy',
  probability: 0.1,
  async play(context, random) {
    const { cluster, until, fail } = context;
    const move = await prepareMove(context, random, KEYS, VALUE_BYTES);
    if (move === null || !(await beginMove(context, move, RATE_BYTES))) return;
    const currentBatch = () => controllerOf(context)?.batches()[0];
    const checkProgress = (): void => {
      const batch = currentBatch();
      if (batch?.progress === undefined) return;
      if (isResumable(batch)) fail(`batch ${batch.move} is cut over while a new driver would still resume it`);
      else if (batch.progress.keys < KEYS) fail(`a resumed copy sent only ${batch.progress.keys} of ${KEYS} keys`);
    };
    await atFirstCutover(checkProgress, async () => {
      await until(() => currentBatch()?.progress !== undefined || cluster.isControllerIdle(), RECOVERY_TIMEOUT_MS);
      for (const group of [CONTROLLER_GROUP, move.from, move.to]) {
        const leader = newestLeaderOf(cluster.replicas(), group);
        if (leader === undefined) continue;
        const { node } = random.pick(leader.replica.conf.voters);
        if (node !== leader.node) cluster.node(leader.node).clock!.run(() => leader.replica.transferLeader(node));
      }
      await untilMoved(context, move);
    });
  },
};
