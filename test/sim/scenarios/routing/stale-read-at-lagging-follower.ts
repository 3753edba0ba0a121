/**
 * A follower hears its leader's heartbeats and gets no entries, while a write is acknowledged. The other follower is then cut off from the leader,
 * and passes a stale read with a bound on to it: what counts is the age of its state, not when it has heard of a leader (F59). Amid faults
 * reads that are passed on mostly go to the leader.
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
/** From the write to the read: well beyond the bound. */
const LATER_MS = 2_500;
/** Time enough to ask each member. */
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
