/**
 * A batch is frozen first and published last: its destination cannot commit the Install for a while, and meanwhile the same source gives
 * another batch to another shard. Nothing is wrong with that, and the product's own verification of the plan has to say so.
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
/** Where the other batch does not get ahead. */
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

/** The destination's leader does not hear what its followers hold, until another batch has been published. */
function holdBack(stage: Stage, { to }: CutoverRequest): void {
  const { network, scheduler } = stage;
  const controller = controllerOf(stage);
  const endMs = scheduler.nowMs + UNHEARD_MS;
  const isLost = ({ type }: Message): boolean => type === MessageType.AppendResponse;
  network.filterRaft((frame) =>
    scheduler.nowMs < endMs && controller?.runningPlan()?.receipts === 0 ? without(frame, to, isLost) : frame,
  );
}

/** Not whether every replica is reached: with new shards the controller may even out replicas meanwhile. */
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
  if (!(await until(() => verification.over, CALM_LIMIT_MS))) return fail(`the verification of ${plan} goes on`);
  const wrong = verification.verdictOnPlan();
  if (wrong !== null) fail(wrong);
}
