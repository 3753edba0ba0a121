/**
 * A learner takes longer to catch up than the timeout for unreachable learners, and misses one status request. It was
 * only briefly unreachable, so the change must still complete.
 */

import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { GroupId, NodeId } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { DRIVER_DEFAULTS, groupOf, shardName } from '../../../../src/shardctrl/index.ts';
import { requestedMethod } from '../../../support/transport/rpc-frames.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { restartDrivers, withLearnerTimeout } from '../helpers/controller-leader.ts';
import { dropInbound } from '../helpers/depose-leader.ts';
import { beginChange, findNonMember, isFaultTolerant, mapOf, membersOf } from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const slowLearner: Scenario = { randomLabel: 'a slow newcomer misses a question', probability: 0.04, play };

/** Long enough to create a replica on a slow disk. */
const LEARNER_TIMEOUT_MS = 2_500;
/** A request sent after this times out just as the learner timeout would, if wrongly counted from the start. */
const RESPONSIVE_MS = 1_000;
/** Which status request to delay. The earlier ones show that the learner is reachable. */
const MISSED = 3;
/** Long enough for the request to time out. */
const UNANSWERED_MS = DRIVER_DEFAULTS.callTimeoutMs + 700;

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  if (!isFaultTolerant(context)) return;
  const { id } = random.pick(mapOf(context).shards);
  const learner = await findNonMember(context, id, random);
  if (learner === null) return;
  await withLearnerTimeout(context, LEARNER_TIMEOUT_MS, async () => {
    // Local calls cannot be delayed.
    if (await restartDrivers(context, [learner])) await joinSlowly(context, id, learner);
  });
}

async function joinSlowly(context: ScenarioContext, shard: GroupId, learner: NodeId): Promise<void> {
  const { cluster, fail, network, until } = context;
  if (!(await beginChange(context, shard, [learner], []))) return;
  dropInbound(context, learner, shard);
  await until(() => false, RESPONSIVE_MS);
  const hasReplica = cluster.node(learner).node?.host.get(shard) !== undefined;
  let requests = 0;
  if (hasReplica)
    network.delayRpc((frame) => requestedMethod(frame) === Method.NodeStatus && ++requests === MISSED, UNANSWERED_MS);
  await until(() => false, UNANSWERED_MS);
  network.filterRaft(null);
  const isOver = await until(() => groupOf(mapOf(context), shard)!.joining.length === 0, RECOVERY_TIMEOUT_MS);
  if (!isOver || (hasReplica && !membersOf(context, shard).includes(learner)))
    fail(`${learner} did not join ${shardName(shard)} after missing one status request`);
}
