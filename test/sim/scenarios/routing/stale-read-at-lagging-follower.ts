/**
 * Forwards a bounded stale read to a follower that receives heartbeats but no entries. The follower must judge by the
 * age of its state, not by its last contact with the leader.
 */
import { MessageType } from '../../../../src/raft/core/index.js';
import { without } from '../../../support/raft-frames.js';
import type { SimRandom } from '../../../support/random.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import { readsStale } from '../helpers/stale-read.js';
import type { Epilogue, Stage } from '../scenario.js';

export const readPassedToALaggard: Epilogue = { name: 'read passed to a laggard', likelihood: 0.1, play };

const NAME = 'lagged';
/** Delay between the write and the read, well beyond the staleness bound. */
const LATER_MS = 2_500;
/** Long enough to try every member. */
const CUT_OFF_MS = 3_000;

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const { network, scheduler, until } = stage;
  const shards = wholeShards(stage, 3);
  if (shards.length === 0) return;
  const { id, slots, leader, followers } = random.pick(shards);
  const [laggard, asked] = random.shuffle(followers).map(({ node }) => node);
  const writer = SlotWriter.into(stage, slots, random);
  if (writer === null || asked === undefined) return;
  const restore = (): void => {
    network.filterRaft(null);
    network.heal();
  };
  network.filterRaft((frame, _, to) =>
    to === laggard ? without(frame, id, ({ type }) => type === MessageType.Append) : frame,
  );
  if (await writer.put(leader.node, NAME, 10)) {
    network.partition(asked, leader.node);
    await until(() => false, LATER_MS);
    const restored = scheduler.after(CUT_OFF_MS, restore);
    await readsStale(stage, asked, writer.key(NAME), true);
    restored.cancel();
  }
  restore();
}
