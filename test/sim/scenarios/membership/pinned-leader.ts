/**
 * Pins a shard's leader while a member is removed, and again while it is re-added. The pin must survive each change.
 */

import type { GroupId, NodeId } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { groupOf, shardName } from '../../../../src/shardctrl/index.ts';
import { TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import {
  awaitSettled,
  beginChange,
  isFaultTolerant,
  MIN_MEMBERS,
  mapOf,
  membersOf,
  tryAdmin,
} from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const pinnedLeader: Scenario = { randomLabel: 'a leader is named amid a change', probability: 0.04, play };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { id, members } = random.pick(mapOf(context).shards);
  if (!isFaultTolerant(context) || members.length < MIN_MEMBERS) return;
  const { node } = random.pick(members);
  if (await pinDuringChange(context, id, [], [node], random)) await pinDuringChange(context, id, [node], [], random);
}

/** Returns false if the change did not complete. */
async function pinDuringChange(
  context: ScenarioContext,
  shard: GroupId,
  add: NodeId[],
  remove: NodeId[],
  random: SeededRandom,
): Promise<boolean> {
  const [, ...others] = membersOf(context, shard).filter((node) => !remove.includes(node));
  const preferred = random.pick(others);
  if (!(await beginChange(context, shard, add, remove))) return false;
  const led = await tryAdmin(context, (admin) =>
    admin.transferLeader({ id: shardName(shard), to: preferred }, TIMEOUT_MS),
  );
  if (!(await awaitSettled(context, `pinning ${preferred} as leader of ${shardName(shard)} during a change`)))
    return false;
  const { members, pinned } = groupOf(mapOf(context), shard)!;
  const position = members.findIndex(({ node }) => node === preferred);
  if (led !== null && (position > 0 || (position === 0 && !pinned)))
    context.fail(`the map lost ${preferred} as the pinned leader of ${shardName(shard)}`);
  return true;
}
