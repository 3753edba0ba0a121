/**
 * A leader writes several entries at once, and only the first reaches anybody before he is cut off. Back among the others he keeps that one
 * and loses the rest (section 3.5 of the dissertation): his log is cut amid what it wrote as one, and has to open like that (F34).
 */
import { MessageType } from '../../../../src/raft/core/index.js';
import { without } from '../../../support/raft-frames.js';
import type { SimRandom } from '../../../support/random.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { nameOf } from '../../invariants/invariant.js';
import { overtake } from '../helpers/depose-leader.js';
import { put, send } from '../helpers/direct-requests.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { awaitOrder } from '../helpers/membership.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import type { Epilogue, Stage } from '../scenario.js';

export const halfABatch: Epilogue = { name: 'half a batch is kept', likelihood: 0.1, play };

/** Each entry has to fill a message. */
const MESSAGE_BYTES_MAX = 5_000;

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const { cluster, fail, network, until } = stage;
  const shards = wholeShards(stage, 3);
  if (shards.length === 0) return;
  const { id, slots, leader } = random.pick(shards);
  const node = cluster.node(leader.node);
  const writer = SlotWriter.into(stage, slots, random);
  if (writer === null || node.raft.maxMessageBytes > MESSAGE_BYTES_MAX) return;
  const { lastIndex } = leader.replica;
  network.filterRaft((frame, from, to) => {
    if (from !== node.id && to !== node.id) return frame;
    return without(frame, id, ({ type, index }) => to === node.id || type !== MessageType.Append || index > lastIndex);
  });
  for (let i = random.int(2, 4); i > 0; i--)
    void send(node, put(Buffer.from(writer.key(`batch/${i}`)), node.raft.maxMessageBytes));
  const commit = (await overtake(stage, leader, writer, 'instead'))?.replica.commit ?? 0;
  network.filterRaft(null);
  // Where the controller has given its place to another meanwhile, it gets nothing any more.
  if (!(await until(() => leader.replica.applied >= commit || leader.replica.stopped, CALM_LIMIT_MS)))
    return fail(`${node.id} does not catch up with ${nameOf(id)}, which it has led: ${cluster.describe()}`);
  node.crash(random.pick(['kill', 'power-cut'] as const));
  node.start();
  await awaitOrder(stage, `${node.id} has started with a log that was cut`);
}
