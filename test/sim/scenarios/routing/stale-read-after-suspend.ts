/**
 * Suspends a follower during a write and delivers a bounded stale read as it resumes, before its next tick. Its
 * monotonic clock shows recent leader contact, but it must not serve its old state.
 */
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { dropInbound } from '../helpers/depose-leader.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import { checkStaleRead } from '../helpers/stale-read.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const staleReadAfterSuspend: Scenario = { randomLabel: 'read upon waking', probability: 0.1, play };

const NAME = 'overslept';
/** Well beyond the staleness bound, and beyond the 1 s of suspend that may go undetected. */
const LATER_MS = [2_500, 4_000] as const;
/** Time for the read to arrive. */
const DELIVERY_MS = 100;
/** Long enough to respond from local state. */
const ISOLATION_MS = 200;

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { cluster, network, scheduler, until } = context;
  const shards = healthyShards(context, 3);
  if (shards.length === 0) return;
  const { id, slots, leader, followers } = random.pick(shards);
  const writer = SlotWriter.into(context, slots, random);
  if (writer === null) return;
  const { node } = random.pick(followers);
  const clock = cluster.node(node).clock!;
  clock.suspend();
  dropInbound(context, node, id);
  const acknowledged = await writer.put(leader.node, NAME, 10);
  await until(() => false, random.between(...LATER_MS));

  scheduler.after(DELIVERY_MS, () => clock.resume());
  const healTimer = scheduler.after(DELIVERY_MS + ISOLATION_MS, () => network.filterRaft(null));
  await checkStaleRead(context, node, writer.key(NAME), acknowledged);
  healTimer.cancel();
  network.filterRaft(null);
}
