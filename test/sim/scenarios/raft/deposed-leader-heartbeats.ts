/**
 * Creates a leader that is long deposed without knowing it, by pausing it or delaying its votes. Its heartbeats must
 * not claim an upper bound on the commit index, or an isolated follower would consider itself fresh. Observing that
 * takes five members, so the heartbeats are inspected directly.
 */

import { type Message, MessageType } from '../../../../src/raft/core/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { groupName, type ReplicaView } from '../../invariants/invariant.ts';
import { pauseLeader, type StaleLeader, writeAtSuccessor } from '../helpers/depose-leader.ts';
import { type HealthyShard, healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** A leader may claim the bound for one election timeout, possibly on a slow clock. */
const UNCONFIRMED_MS = 1_300;
/** Disks may need 150 ms for each vote. */
const VOTES_MS = 900;
/** A few heartbeat intervals. */
const OBSERVE_MS = 350;
/** Delayed votes are the harder case, since the leader must account for their age. */
const PAUSE_PROBABILITY = 0.25;

export const deposedLeaderHeartbeats: Scenario = {
  randomLabel: 'overtaken leader',
  probability: 0.1,
  async play(context, random) {
    const shards = healthyShards(context, 3);
    if (shards.length === 0) return;
    const shard = random.pick(shards);
    const writer = SlotWriter.into(context, shard.slots, random);
    if (writer === null) return;
    const staleLeader = random.chance(PAUSE_PROBABILITY)
      ? pauseLeader(context, shard)
      : await delayVotes(context, shard, random);
    if (staleLeader !== null) {
      const unconfirmedMs = context.scheduler.nowMs + UNCONFIRMED_MS;
      const successor = await writeAtSuccessor(context, staleLeader.deposed, writer, 'overtaken');
      if (successor !== null) await context.until(() => context.scheduler.nowMs >= unconfirmedMs, UNCONFIRMED_MS);
      staleLeader.end();
      if (successor !== null) await checkHeartbeats(context, staleLeader.deposed, successor.replica.commit);
    }
    context.network.filterRaft(null);
  },
};

/** Transfers leadership to a follower, withholds its votes and isolates it from the group. Returns null on failure. */
async function delayVotes(
  { cluster, network, until }: ScenarioContext,
  { id, leader, followers }: HealthyShard,
  random: SeededRandom,
): Promise<StaleLeader | null> {
  const transferee = random.pick(followers);
  const { term } = leader.replica;
  const votes = new Map<string, Message>();
  const allVoted = (): boolean => votes.size === followers.length;
  network.filterRaft((frame, from, to) => {
    if (from === transferee.node && allVoted()) return dropMessages(frame, id, () => true);
    if (to !== transferee.node || transferee.replica.term <= term) return frame;
    return dropMessages(frame, id, (message) => {
      if (message.type === MessageType.VoteResponse && !message.reject) votes.set(from, message);
      return true;
    });
  });
  cluster.node(leader.node).clock!.run(() => leader.replica.transferLeader(transferee.node));
  if (!(await until(allVoted, VOTES_MS))) return null;
  const arrive = (): void => {
    for (const [from, vote] of votes) transferee.replica.step(from, vote);
  };
  return { deposed: transferee, end: () => cluster.node(transferee.node).clock!.run(arrive) };
}

/** Inspects the deposed leader's heartbeats while dropping all messages to it. */
async function checkHeartbeats(
  { network, until, fail }: ScenarioContext,
  { node, group }: ReplicaView,
  committed: number,
): Promise<void> {
  network.filterRaft((frame, from, to) => {
    if (from !== node && to !== node) return frame;
    return dropMessages(frame, group, (sent) => {
      if (from === node && sent.type === MessageType.Heartbeat && sent.commitBound < committed)
        fail(
          `deposed leader ${node} of ${groupName(group)} sent ${to} commit bound ${sent.commitBound}, below ${committed}`,
        );
      return to === node;
    });
  });
  await until(() => false, OBSERVE_MS);
}
