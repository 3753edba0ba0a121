/**
 * Delays one batch's Install so that a batch frozen later by the same source is published first. This is legitimate,
 * and verification of the plan must accept it.
 */
import { MessageType } from '../../../../src/raft/core/index.js';
import type { Message } from '../../../../src/raft/index.js';
import type { CutoverRequest } from '../../../../src/shardctrl/index.js';
import { without } from '../../../support/raft-frames.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { FinalVerification } from '../../final-checks/final-verification.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { atFirstCutOver } from '../helpers/cutover-trigger.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import { controllerOf, splitOff } from '../helpers/small-reshards.js';
import type { Epilogue, Stage } from '../scenario.js';

/** Enough for disks that take 150 ms for each sync. */
const PAUSE_MS = [600, 900] as const;
/** Time limit in case the other batch does not overtake. */
const UNHEARD_MS = 4_000;

export const overtakenBatch: Epilogue = {
  name: 'overtaken batch',
  likelihood: 0.03,
  async play(stage, random) {
    const map = unharmedMap(stage);
    if (map === null) return;
    const carriedOut = await atFirstCutOver(
      (order) => holdBack(stage, order),
      () => splitOff(stage, map, 2, random.int(...PAUSE_MS)),
    );
    stage.network.filterRaft(null);
    if (carriedOut) await verifyPlan(stage);
  },
};

/** Drops the destination's append responses until another batch is published. */
function holdBack(stage: Stage, { to }: CutoverRequest): void {
  const { network, scheduler } = stage;
  const controller = controllerOf(stage);
  const endMs = scheduler.nowMs + UNHEARD_MS;
  const isLost = ({ type }: Message): boolean => type === MessageType.AppendResponse;
  network.filterRaft((frame) =>
    scheduler.nowMs < endMs && controller?.runningPlan()?.receipts === 0 ? without(frame, to, isLost) : frame,
  );
}

/** Checks only the receipts, because the controller may be rebalancing replicas. */
async function verifyPlan(stage: Stage): Promise<void> {
  const { cluster, fail, until } = stage;
  const leader = newestLeaderOf(cluster.replicas(), 0);
  const plan = controllerOf(stage)?.latestPlan()?.id;
  if (leader === undefined || plan === undefined) return;
  const verification = new FinalVerification({
    node: cluster.node(leader.node),
    plan,
    nodes: cluster.nodes,
    shards: [],
  });
  verification.begin();
  if (!(await until(() => verification.over, CALM_LIMIT_MS))) return fail(`verification of ${plan} timed out`);
  const wrong = verification.verdictOnPlan();
  if (wrong !== null) fail(wrong);
}
