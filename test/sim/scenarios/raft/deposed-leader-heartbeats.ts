/**
 * Somebody takes himself for the leader when others have long gone on without him, and has had no time to doubt it: his process stood still,
 * or the votes for him were held up on their way. His heartbeats must not say that nothing is committed beyond what he knows (F12):
 * a follower that hears nobody else would call its state fresh by them. That takes five members, so here the words themselves are judged.
 */
import { type Message, MessageType } from '../../../../src/raft/core/index.js';
import { without } from '../../../support/raft-frames.js';
import type { SimRandom } from '../../../support/random.js';
import { nameOf, type ReplicaView } from '../../invariants/invariant.js';
import { type Absence, overtake, standStill } from '../helpers/depose-leader.js';
import { type WholeShard, wholeShards } from '../helpers/healthy-shards.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import type { Epilogue, Stage } from '../scenario.js';

/** For an election timeout he may still vouch (src/raft/runtime/README.md, "How old a state is"); his clock may be slow. */
const UNCONFIRMED_MS = 1_300;
/** Disks may need 150 ms for each vote. */
const VOTES_MS = 900;
/** Some heartbeats. */
const HEARD_MS = 350;
/** Votes that are held up ask more of him: he must also know how old they may be. */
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

/** The office is handed to a follower. All vote for him, and from then on his line carries nothing of this group. null: it has not come about. */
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

/** Nobody tells him meanwhile what has happened. */
async function hearOut(
  { network, until, fail }: Stage,
  { node, group }: ReplicaView,
  committed: number,
): Promise<void> {
  network.filterRaft((frame, from, to) => {
    if (from !== node && to !== node) return frame;
    return without(frame, group, ({ type, index: bound }) => {
      if (from === node && type === MessageType.Heartbeat && bound < committed)
        fail(
          `${node}, whom nobody has confirmed for ${UNCONFIRMED_MS} ms, tells ${to} that nothing of ${nameOf(group)} is committed beyond ${bound}: ${committed} is`,
        );
      return to === node;
    });
  });
  await until(() => false, HEARD_MS);
}
