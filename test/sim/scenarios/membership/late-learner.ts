/**
 * Delays the request to add a learner until the change has been aborted because the node is down. The stray learner
 * must be removed even though no change refers to it any more.
 */

import { Method } from '../../../../src/kv/rpc/typed-rpc.js';
import type { GroupId, NodeId } from '../../../../src/raft/index.js';
import { shardName } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { bodyOf, requestedMethod } from '../../../support/rpc-frames.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { beginOffice, withPatience } from '../helpers/controller-leader.js';
import { beginChange, change, findNewcomer, isAllWell, leaderNodeOf, mapOf, membersOf } from '../helpers/membership.js';
import type { Epilogue, Stage } from '../scenario.js';

export const lateLearner: Epilogue = { name: 'a learner comes late', likelihood: 0.04, play };

const PATIENCE_MS = 1_000;
/** The driver waits 2 s for a response and aborts at its next poll. */
const LATE_MS = 3_000;
const ARRIVAL_MS = 50;

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const { cluster, fail, until } = stage;
  if (!isAllWell(stage)) return;
  const { id, members } = random.pick(mapOf(stage).shards);
  const newcomer = await findNewcomer(stage, id, random);
  if (newcomer === null) return;
  await withPatience(stage, PATIENCE_MS, async () => {
    // Local calls cannot be delayed.
    if (await beginOffice(stage, [newcomer, leaderNodeOf(stage, id)])) await orderInVain(stage, id, newcomer);
  });
  cluster.node(newcomer).start();
  const learners = () => newestLeaderOf(cluster.replicas(), id)?.replica.conf.learners;
  if (!(await until(() => learners()?.length === 0 && cluster.inOrder(), CALM_LIMIT_MS)))
    return fail(`${shardName(id)} keeps learners ${JSON.stringify(learners())}: ${cluster.describe()}`);
  if (membersOf(stage, id).length < members.length) await change(stage, id, [newcomer], []);
}

async function orderInVain(stage: Stage, shard: GroupId, newcomer: NodeId): Promise<void> {
  const { cluster, network, until } = stage;
  // An operation that the controller has started in the meantime may need the node.
  if (!cluster.planOver()) return;
  cluster.node(newcomer).crash('kill');
  network.delayRpc(isStep, LATE_MS);
  if (await beginChange(stage, shard, [newcomer], [])) await until(() => false, LATE_MS + ARRIVAL_MS);
  network.clearRpcDelays();
}

const isStep = (frame: Uint8Array): boolean =>
  requestedMethod(frame) === Method.Members && (bodyOf(frame) as { kind: string }).kind === 'step';
