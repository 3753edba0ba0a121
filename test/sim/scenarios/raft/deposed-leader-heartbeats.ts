/**
 * Creates a leader that is long deposed without knowing it, by pausing it or delaying its votes. Its heartbeats must
 * not claim an upper bound on the commit index, or an isolated follower would consider itself fresh. Observing that
 * takes five members, so the heartbeats are inspected directly.
 */
import { type Message, MessageType } from '../../../../src/raft/core/index.js';
import { without } from '../../../support/raft-frames.js';
import type { SimRandom } from '../../../support/random.js';
import { nameOf, type ReplicaView } from '../../invariants/invariant.js';
import { type Absence, overtake, standStill } from '../helpers/depose-leader.js';
import { type WholeShard, wholeShards } from '../helpers/healthy-shards.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import type { Epilogue, Stage } from '../scenario.js';

/** A leader may claim the bound for one election timeout, possibly on a slow clock. */
const UNCONFIRMED_MS = 1_300;
/** Disks may need 150 ms for each vote. */
const VOTES_MS = 900;
/** A few heartbeat intervals. */
const HEARD_MS = 350;
/** Delayed votes are the harder case, since the leader must account for their age. */
const STANDS_STILL = 0.25;

export const overtakenLeader: Epilogue = {
  name: 'overtaken leader',
  likelihood: 0.1,
  async play(stage, random) {
    const shards = wholeShards(stage, 3);
    if (shards.length === 0) return;
    const shard = random.pick(shards);
    const writer = SlotWriter.into(stage, shard.slots, random);
    if (writer === null) return;
    const absence = random.chance(STANDS_STILL) ? standStill(stage, shard) : await holdVotesUp(stage, shard, random);
    if (absence !== null) {
      const unconfirmedMs = stage.scheduler.nowMs + UNCONFIRMED_MS;
      const successor = await overtake(stage, absence.absent, writer, 'overtaken');
      if (successor !== null) await stage.until(() => stage.scheduler.nowMs >= unconfirmedMs, UNCONFIRMED_MS);
      absence.end();
      if (successor !== null) await hearOut(stage, absence.absent, successor.replica.commit);
    }
    stage.network.filterRaft(null);
  },
};

/** Transfers leadership to a follower, withholds its votes and isolates it from the group. Returns null on failure. */
async function holdVotesUp(
  { cluster, network, until }: Stage,
  { id, leader, followers }: WholeShard,
  random: SimRandom,
): Promise<Absence | null> {
  const heir = random.pick(followers);
  const { term } = leader.replica;
  const votes = new Map<string, Message>();
  const allVoted = (): boolean => votes.size === followers.length;
  network.filterRaft((frame, from, to) => {
    if (from === heir.node && allVoted()) return without(frame, id, () => true);
    if (to !== heir.node || heir.replica.term <= term) return frame;
    return without(frame, id, (message) => {
      if (message.type === MessageType.VoteResponse && !message.reject) votes.set(from, message);
      return true;
    });
  });
  cluster.node(leader.node).clock!.run(() => leader.replica.transferLeader(heir.node));
  if (!(await until(allVoted, VOTES_MS))) return null;
  const arrive = (): void => {
    for (const [from, vote] of votes) heir.replica.step(from, vote);
  };
  return { absent: heir, end: () => cluster.node(heir.node).clock!.run(arrive) };
}

/** Inspects the deposed leader's heartbeats while dropping all messages to it. */
async function hearOut(
  { network, until, fail }: Stage,
  { node, group }: ReplicaView,
  committed: number,
): Promise<void> {
  network.filterRaft((frame, from, to) => {
    if (from !== node && to !== node) return frame;
    return without(frame, group, ({ type, index: bound }) => {
      if (from === node && type === MessageType.Heartbeat && bound < committed)
        fail(`deposed leader ${node} of ${nameOf(group)} sent ${to} commit bound ${bound}, below ${committed}`);
      return to === node;
    });
  });
  await until(() => false, HEARD_MS);
}
