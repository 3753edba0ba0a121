/**
 * A learner takes longer to catch up than the timeout for unreachable learners, and misses one status request. It was
 * only briefly unreachable, so the change must still complete.
 */
import { Method } from '../../../../src/kv/rpc/typed-rpc.js';
import type { GroupId, NodeId } from '../../../../src/raft/index.js';
import { DRIVER_DEFAULTS, groupOf, shardName } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { requestedMethod } from '../../../support/rpc-frames.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { beginOffice, withPatience } from '../helpers/controller-leader.js';
import { deafen } from '../helpers/depose-leader.js';
import { beginChange, findNewcomer, isAllWell, mapOf, membersOf } from '../helpers/membership.js';
import type { Epilogue, Stage } from '../scenario.js';

export const slowNewcomer: Epilogue = { name: 'a slow newcomer misses a question', likelihood: 0.04, play };

/** Long enough to create a replica on a slow disk. */
const PATIENCE_MS = 2_500;
/** A request sent after this times out just as the learner timeout would, if wrongly counted from the start. */
const ANSWERS_MS = 1_000;
/** Which status request to delay. The earlier ones show that the learner is reachable. */
const MISSED = 3;
/** Long enough for the request to time out. */
const UNANSWERED_MS = DRIVER_DEFAULTS.callTimeoutMs + 700;

async function play(stage: Stage, random: SimRandom): Promise<void> {
  if (!isAllWell(stage)) return;
  const { id } = random.pick(mapOf(stage).shards);
  const newcomer = await findNewcomer(stage, id, random);
  if (newcomer === null) return;
  await withPatience(stage, PATIENCE_MS, async () => {
    // Local calls cannot be delayed.
    if (await beginOffice(stage, [newcomer])) await joinSlowly(stage, id, newcomer);
  });
}

async function joinSlowly(stage: Stage, shard: GroupId, newcomer: NodeId): Promise<void> {
  const { cluster, fail, network, until } = stage;
  if (!(await beginChange(stage, shard, [newcomer], []))) return;
  deafen(stage, newcomer, shard);
  await until(() => false, ANSWERS_MS);
  const isThere = cluster.node(newcomer).node?.host.get(shard) !== undefined;
  let questions = 0;
  if (isThere)
    network.delayRpc((frame) => requestedMethod(frame) === Method.NodeStatus && ++questions === MISSED, UNANSWERED_MS);
  await until(() => false, UNANSWERED_MS);
  network.filterRaft(null);
  const isOver = await until(() => groupOf(mapOf(stage), shard)!.joining.length === 0, CALM_LIMIT_MS);
  if (!isOver || (isThere && !membersOf(stage, shard).includes(newcomer)))
    fail(`${newcomer} did not join ${shardName(shard)} after missing one status request`);
}
