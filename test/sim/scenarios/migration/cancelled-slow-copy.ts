/**
 * Cancels a rate-limited plan during a copy, then repeats the move at a higher rate. Rate-limited copies run one at a
 * time, and the abandoned one must not block the next under the same driver.
 */

import type { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import { SlotState } from '../../../../src/shardctrl/index.ts';
import { submitAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { beginMove, prepareMove, untilMoved } from '../helpers/slot-move.ts';
import { controllerOf } from '../helpers/small-reshards.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** The minimum rate, at which the copy takes seconds. */
const SLOW_BYTES = 1_024;
const FAST_BYTES = 1024 * 1024;
const VALUE_BYTES = 2_000;
/** Disks may need 150 ms for each sync. */
const FIRST_PAGE_MS = 2_000;

export const cancelledSlowCopy: Scenario = {
  randomLabel: 'cancelled slow copy',
  probability: 0.06,
  async play(context, random) {
    const { cluster, until, fail } = context;
    const move = await prepareMove(context, random, random.int(1, 3), VALUE_BYTES);
    if (move === null || !(await beginMove(context, move, SLOW_BYTES))) return;
    const destination = (): KvStateMachine | undefined =>
      newestLeaderOf(cluster.replicas(), move.to)?.replica.machine as KvStateMachine | undefined;
    await until(() => destination()?.stateOf(move.slot) === SlotState.Importing, FIRST_PAGE_MS);
    await cancel(context);
    if (!(await until(() => cluster.isSettled(), RECOVERY_TIMEOUT_MS)))
      return fail(`a plan cancelled during a slow copy did not end: ${cluster.describe()}`);
    // The cancellation may have been too late or rejected.
    if (destination()?.stateOf(move.slot) !== SlotState.None) return;
    if (await beginMove(context, move, FAST_BYTES)) await untilMoved(context, move);
  },
};

async function cancel(context: ScenarioContext): Promise<void> {
  const plan = controllerOf(context)?.runningPlan() ?? null;
  if (plan !== null) await submitAdmin(context, (admin) => [admin.cancelPlan({ id: plan.id }, TIMEOUT_MS)]);
}
