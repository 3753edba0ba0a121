/**
 * A newcomer takes longer to catch up than the driver would wait for one that is away, as with a large shard, and once it does not
 * answer in time. It has not been away for long: what the operator has ordered comes about.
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

/** A slow disk makes a replica well within it. */
const PATIENCE_MS = 2_500;
/** A question that is asked then is given up when the patience would be over, had it run from the start. */
const ANSWERS_MS = 1_000;
/** Of those that are asked once it has its replica: the ones before show that it is there. */
const MISSED = 3;
/** The driver has noticed by then. */
const UNANSWERED_MS = DRIVER_DEFAULTS.callTimeoutMs + 700;

async function play(stage: Stage, random: SimRandom): Promise<void> {
  if (!isAllWell(stage)) return;
  const { id } = random.pick(mapOf(stage).shards);
  const newcomer = await findNewcomer(stage, id, random);
  if (newcomer === null) return;
  await withPatience(stage, PATIENCE_MS, async () => {
    // A driver that asks its own node always has an answer.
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
    fail(`${newcomer} has missed one question, and does not become a member of ${shardName(shard)}`);
}
