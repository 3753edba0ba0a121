/**
 * A leader writes several entries in one log batch and replicates only the first before it is deposed. Its log is then
 * truncated in the middle of that batch (Raft dissertation, section 3.5) and must still recover.
 */

import { MessageType } from '../../../../src/raft/core/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { groupName } from '../../invariants/invariant.ts';
import { writeAtSuccessor } from '../helpers/depose-leader.ts';
import { put, send } from '../helpers/direct-requests.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { awaitSettled } from '../helpers/membership.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const truncatedBatch: Scenario = { randomLabel: 'half a batch is kept', probability: 0.1, play };

/** Each entry has to fill a message. */
const MAX_MESSAGE_BYTES = 5_000;

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { cluster, fail, network, until } = context;
  const shards = healthyShards(context, 3);
  if (shards.length === 0) return;
  const { id, slots, leader } = random.pick(shards);
  const node = cluster.node(leader.node);
  const writer = SlotWriter.into(context, slots, random);
  if (writer === null || node.raft.maxMessageBytes > MAX_MESSAGE_BYTES) return;
  const { lastIndex } = leader.replica;
  network.filterRaft((frame, from, to) => {
    if (from !== node.id && to !== node.id) return frame;
    return dropMessages(
      frame,
      id,
      (message) => to === node.id || message.type !== MessageType.Append || message.prevIndex > lastIndex,
    );
  });
  for (let i = random.int(2, 4); i > 0; i--)
    void send(node, put(Buffer.from(writer.key(`batch/${i}`)), node.raft.maxMessageBytes));
  const commit = (await writeAtSuccessor(context, leader, writer, 'instead'))?.replica.commit ?? 0;
  network.filterRaft(null);
  // The replica stops if the controller has replaced it in the meantime.
  if (!(await until(() => leader.replica.applied >= commit || leader.replica.stopped, RECOVERY_TIMEOUT_MS)))
    return fail(`former leader ${node.id} did not catch up with ${groupName(id)}: ${cluster.describe()}`);
  node.crash(random.pick(['kill', 'power-cut'] as const));
  node.start();
  await awaitSettled(context, `${node.id} restarted with a truncated log`);
}
