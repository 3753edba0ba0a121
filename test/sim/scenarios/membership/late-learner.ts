/**
 * Delays the request to add a learner until the change has been aborted because the node is down. The stray learner
 * must be removed even though no change refers to it any more.
 */

import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { GroupId, NodeId } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { shardName } from '../../../../src/shardctrl/index.ts';
import { bodyOf, requestedMethod } from '../../../support/transport/rpc-frames.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { restartDrivers, withLearnerTimeout } from '../helpers/controller-leader.ts';
import {
  beginChange,
  change,
  findNonMember,
  isFaultTolerant,
  leaderNodeOf,
  mapOf,
  membersOf,
} from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const lateLearner: Scenario = { randomLabel: 'a learner comes late', probability: 0.04, play };

const LEARNER_TIMEOUT_MS = 1_000;
/** The driver waits 2 s for a response and aborts at its next poll. */
const LATE_MS = 3_000;
const ARRIVAL_MS = 50;

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { cluster, fail, until } = context;
  if (!isFaultTolerant(context)) return;
  const { id, members } = random.pick(mapOf(context).shards);
  const learner = await findNonMember(context, id, random);
  if (learner === null) return;
  await withLearnerTimeout(context, LEARNER_TIMEOUT_MS, async () => {
    // Local calls cannot be delayed.
    if (await restartDrivers(context, [learner, leaderNodeOf(context, id)]))
      await delayAddLearner(context, id, learner);
  });
  cluster.node(learner).start();
  const learners = () => newestLeaderOf(cluster.replicas(), id)?.replica.conf.learners;
  if (!(await until(() => learners()?.length === 0 && cluster.isSettled(), RECOVERY_TIMEOUT_MS)))
    return fail(`${shardName(id)} keeps learners ${JSON.stringify(learners())}: ${cluster.describe()}`);
  if (membersOf(context, id).length < members.length) await change(context, id, [learner], []);
}

async function delayAddLearner(context: ScenarioContext, shard: GroupId, learner: NodeId): Promise<void> {
  const { cluster, network, until } = context;
  // An operation that the controller has started in the meantime may need the node.
  if (!cluster.isControllerIdle()) return;
  cluster.node(learner).crash('kill');
  network.delayRpc(isStep, LATE_MS);
  if (await beginChange(context, shard, [learner], [])) await until(() => false, LATE_MS + ARRIVAL_MS);
  network.clearRpcDelays();
}

const isStep = (frame: Uint8Array): boolean =>
  requestedMethod(frame) === Method.Members && (bodyOf(frame) as { kind: string }).kind === 'step';
