/**
 * Pins a shard's leader while a member is removed, and again while it is re-added. The pin must survive each change.
 */
import type { GroupId, NodeId } from '../../../../src/raft/index.js';
import { groupOf, shardName } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { awaitOrder, beginChange, isAllWell, MEMBERS_MIN, mapOf, membersOf, order } from '../helpers/membership.js';
import type { Epilogue, Stage } from '../scenario.js';

export const namedLeader: Epilogue = { name: 'a leader is named amid a change', likelihood: 0.04, play };

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const { id, members } = random.pick(mapOf(stage).shards);
  if (!isAllWell(stage) || members.length < MEMBERS_MIN) return;
  const { node } = random.pick(members);
  if (await nameAmid(stage, id, [], [node], random)) await nameAmid(stage, id, [node], [], random);
}

/** Returns false if the change did not complete. */
async function nameAmid(
  stage: Stage,
  shard: GroupId,
  add: NodeId[],
  remove: NodeId[],
  random: SimRandom,
): Promise<boolean> {
  const [, ...others] = membersOf(stage, shard).filter((node) => !remove.includes(node));
  const named = random.pick(others);
  if (!(await beginChange(stage, shard, add, remove))) return false;
  const led = await order(stage, (admin) => admin.transferLeader({ id: shardName(shard), to: named }, TIMEOUT_MS));
  if (!(await awaitOrder(stage, `pinning ${named} as leader of ${shardName(shard)} during a change`))) return false;
  const { members, pinned } = groupOf(mapOf(stage), shard)!;
  const place = members.findIndex(({ node }) => node === named);
  if (led !== null && (place > 0 || (place === 0 && !pinned)))
    stage.fail(`the map lost ${named} as the pinned leader of ${shardName(shard)}`);
  return true;
}
