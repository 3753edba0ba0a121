/** Removes a shard's leader while another member is down. A quorum remains, so the change must not wait for it. */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { CONTROLLER_GROUP, shardName } from '../../../../src/shardctrl/index.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { restartDrivers } from '../helpers/controller-leader.ts';
import {
  beginChange,
  isFaultTolerant,
  leaderNodeOf,
  MIN_MEMBERS,
  mapOf,
  membersOf,
  nonMembersOf,
} from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const leaderRemovalWithMemberDown: Scenario = {
  randomLabel: 'a leader leaves while an heir is down',
  probability: 0.13,
  play,
};

/** Probability of crashing the first other voter, which a naive transfer would choose. */
const FIRST_VOTER_PROBABILITY = 0.7;

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { cluster, fail, until } = context;
  const { id, members } = random.pick(mapOf(context).shards);
  const add = random.shuffle(nonMembersOf(context, id)).slice(0, 1);
  const leader = newestLeaderOf(cluster.replicas(), id);
  if (!isFaultTolerant(context) || leader === undefined || members.length + add.length <= MIN_MEMBERS) return;
  if (members.length < MIN_MEMBERS) return;
  const transferees = leader.replica.conf.voters.filter(({ node }) => node !== leader.node);
  const down = (random.chance(FIRST_VOTER_PROBABILITY) ? transferees[0]! : random.pick(transferees)).node;
  if (leaderNodeOf(context, CONTROLLER_GROUP) === down && !(await restartDrivers(context))) return;
  // An operation that the controller has started in the meantime may need the node.
  if (!cluster.isControllerIdle()) return;
  cluster.node(down).crash(random.pick(['kill', 'power-cut'] as const));
  if (!(await beginChange(context, id, add, [leader.node]))) return;
  if (!(await until(() => !membersOf(context, id).includes(leader.node), RECOVERY_TIMEOUT_MS)))
    fail(`${leader.node} does not leave ${shardName(id)} while ${down} is down: ${cluster.describe()}`);
}
