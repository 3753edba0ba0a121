/** Removes a shard's leader while another member is down. A quorum remains, so the change must not wait for it. */
import { CONTROLLER_GROUP, shardName } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { beginOffice } from '../helpers/controller-leader.js';
import {
  beginChange,
  isAllWell,
  leaderNodeOf,
  MEMBERS_MIN,
  mapOf,
  membersOf,
  strangersTo,
} from '../helpers/membership.js';
import type { Epilogue, Stage } from '../scenario.js';

export const absentHeir: Epilogue = { name: 'a leader leaves while an heir is down', likelihood: 0.13, play };

/** Probability of crashing the first other voter, which a naive transfer would choose. */
const FIRST = 0.7;

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const { cluster, fail, until } = stage;
  const { id, members } = random.pick(mapOf(stage).shards);
  const add = random.shuffle(strangersTo(stage, id)).slice(0, 1);
  const leader = newestLeaderOf(cluster.replicas(), id);
  if (!isAllWell(stage) || leader === undefined || members.length + add.length <= MEMBERS_MIN) return;
  if (members.length < MEMBERS_MIN) return;
  const heirs = leader.replica.conf.voters.filter(({ node }) => node !== leader.node);
  const absent = (random.chance(FIRST) ? heirs[0]! : random.pick(heirs)).node;
  if (leaderNodeOf(stage, CONTROLLER_GROUP) === absent && !(await beginOffice(stage))) return;
  // An operation that the controller has started in the meantime may need the node.
  if (!cluster.planOver()) return;
  cluster.node(absent).crash(random.pick(['kill', 'power-cut'] as const));
  if (!(await beginChange(stage, id, add, [leader.node]))) return;
  if (!(await until(() => !membersOf(stage, id).includes(leader.node), CALM_LIMIT_MS)))
    fail(`${leader.node} does not leave ${shardName(id)} while ${absent} is down: ${cluster.describe()}`);
}
