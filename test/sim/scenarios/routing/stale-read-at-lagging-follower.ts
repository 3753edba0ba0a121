/**
 * Forwards a bounded stale read to a follower that receives heartbeats but no entries. The follower must judge by the
 * age of its state, not by its last contact with the leader.
 */

import { MessageType } from '../../../../src/raft/core/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import { checkStaleRead } from '../helpers/stale-read.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const staleReadAtLaggingFollower: Scenario = { randomLabel: 'read passed to a laggard', probability: 0.1, play };

const NAME = 'lagged';
/** Delay between the write and the read, well beyond the staleness bound. */
const LATER_MS = 2_500;
/** Long enough to try every member. */
const ISOLATION_MS = 3_000;

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { network, scheduler, until } = context;
  const shards = healthyShards(context, 3);
  if (shards.length === 0) return;
  const { id, slots, leader, followers } = random.pick(shards);
  const [laggard, entryNode] = random.shuffle(followers).map(({ node }) => node);
  const writer = SlotWriter.into(context, slots, random);
  if (writer === null || entryNode === undefined) return;
  const restore = (): void => {
    network.filterRaft(null);
    network.heal();
  };
  network.filterRaft((frame, _, to) =>
    to === laggard ? dropMessages(frame, id, ({ type }) => type === MessageType.Append) : frame,
  );
  if (await writer.put(leader.node, NAME, 10)) {
    network.partition(entryNode, leader.node);
    await until(() => false, LATER_MS);
    const restored = scheduler.after(ISOLATION_MS, restore);
    await checkStaleRead(context, entryNode, writer.key(NAME), true);
    restored.cancel();
  }
  restore();
}
