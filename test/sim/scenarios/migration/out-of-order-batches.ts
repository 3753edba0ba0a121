/**
 * Delays one batch's Install so that a batch frozen later by the same source is published first. This is legitimate,
 * and verification of the plan must accept it.
 */
import { MessageType } from '../../../../src/raft/core/index.ts';
import type { Message } from '../../../../src/raft/index.ts';
import type { CutoverRequest } from '../../../../src/shardctrl/index.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { FinalVerification } from '../../final-checks/final-verification.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { atFirstCutover } from '../helpers/cutover-trigger.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import { controllerOf, splitOff } from '../helpers/small-reshards.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** Enough for disks that take 150 ms for each sync. */
const PAUSE_MS = [600, 900] as const;
/** Time limit in case the other batch does not overtake. */
const DROP_MS = 4_000;

export const outOfOrderBatches: Scenario = {
  randomLabel: 'overtaken batch',
  probability: 0.03,
  async play(context, random) {
    const map = healthyMap(context);
    if (map === null) return;
    const completed = await atFirstCutover(
      (request) => holdBack(context, request),
      () => splitOff(context, map, 2, random.int(...PAUSE_MS), 'copy'),
    );
    context.network.filterRaft(null);
    if (completed) await verifyPlan(context);
  },
};

/** Drops the destination's append responses until another batch is published. */
function holdBack(context: ScenarioContext, { to }: CutoverRequest): void {
  const { network, scheduler } = context;
  const controller = controllerOf(context);
  const endMs = scheduler.nowMs + DROP_MS;
  const isLost = ({ type }: Message): boolean => type === MessageType.AppendResponse;
  network.filterRaft((frame) =>
    scheduler.nowMs < endMs && controller?.runningPlan()?.receipts === 0 ? dropMessages(frame, to, isLost) : frame,
  );
}

/** Checks only the receipts, because the controller may be rebalancing replicas. */
async function verifyPlan(context: ScenarioContext): Promise<void> {
  const { cluster, fail, until } = context;
  const leader = newestLeaderOf(cluster.replicas(), 0);
  const plan = controllerOf(context)?.latestPlan()?.id;
  if (leader === undefined || plan === undefined) return;
  const verification = new FinalVerification({
    node: cluster.node(leader.node),
    plan,
    nodes: cluster.nodes,
    shards: [],
  });
  verification.begin();
  if (!(await until(() => verification.finished, RECOVERY_TIMEOUT_MS)))
    return fail(`verification of ${plan} timed out`);
  const violation = verification.planViolation();
  if (violation !== null) fail(violation);
}
