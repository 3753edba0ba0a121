/**
 * Suspends a follower during a write and delivers a bounded stale read as it resumes, before its next tick. Its
 * monotonic clock shows recent leader contact, but it must not serve its old state.
 */
import type { SimRandom } from '../../../support/random.js';
import { deafen } from '../helpers/depose-leader.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import { readsStale } from '../helpers/stale-read.js';
import type { Epilogue, Stage } from '../scenario.js';

export const readUponWaking: Epilogue = { name: 'read upon waking', likelihood: 0.1, play };

const NAME = 'overslept';
/** Well beyond the staleness bound, and beyond the 1 s of suspend that may go undetected. */
const LATER_MS = [2_500, 4_000] as const;
/** Time for the read to arrive. */
const WAY_MS = 100;
/** Long enough to respond from local state. */
const UNTOLD_MS = 200;

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const { cluster, network, scheduler, until } = stage;
  const shards = wholeShards(stage, 3);
  if (shards.length === 0) return;
  const { id, slots, leader, followers } = random.pick(shards);
  const writer = SlotWriter.into(stage, slots, random);
  if (writer === null) return;
  const { node } = random.pick(followers);
  const clock = cluster.node(node).clock!;
  clock.suspend();
  deafen(stage, node, id);
  const acknowledged = await writer.put(leader.node, NAME, 10);
  await until(() => false, random.between(...LATER_MS));

  scheduler.after(WAY_MS, () => clock.resume());
  const told = scheduler.after(WAY_MS + UNTOLD_MS, () => network.filterRaft(null));
  await readsStale(stage, node, writer.key(NAME), acknowledged);
  told.cancel();
  network.filterRaft(null);
}
