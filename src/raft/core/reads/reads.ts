/**
 * The ReadIndex protocol (section 6.4): linearizable reads on leaders and followers without a log entry.
 *
 * 1. The leader waits until it has committed an entry of its term.
 * 2. It takes its commit index as the read index.
 * 3. It confirms with a quorum that it was still the leader after the read arrived.
 * 4. The replica that serves the read waits until it has applied the read index (runtime/read/pending-reads.ts).
 *
 * Without step 3, a partitioned leader would return old values after its successor has acknowledged new writes. We do
 * not replace that step with a lease (section 6.4.1), which would make linearizability depend on clocks.
 */

import type { CoreState } from '../core-state.ts';
import type { Leadership } from '../leadership/leadership.ts';
import { MessageType, type ReadIndex, type ReadIndexResponse } from '../messages.ts';
import type { MemberProgress } from '../replication/progress.ts';
import { sendHeartbeatsToVoters } from '../replication/replication.ts';
import { index, NO_REPLICA, type ReplicaId } from '../types.ts';
import type { ReadBatch } from './read-rounds.ts';

/** Queues a local read. Returns false if there is no leader or the queue is full. */
export function requestRead(core: CoreState, context: number): boolean {
  if (core.leading !== null) return core.leading.reads.addOwn(context);
  if (core.leader === NO_REPLICA) return false;
  return core.forwarded.add(context);
}

/** True if `startReads` has work to do. */
export function hasReadsDue(core: CoreState): boolean {
  if (core.leading !== null) return core.leading.reads.due && core.committedInTerm;
  return core.forwarded.due;
}

/** Starts a round or forwards a request. Called once per Ready, so that reads are batched. */
export function startReads(core: CoreState): void {
  const lead = core.leading;
  if (lead === null) {
    if (core.forwarded.due) forwardRead(core, core.forwarded.start());
    return;
  }
  // A new leader holds all committed entries, but its commit index may be behind its predecessor's until it has
  // committed an entry of its own term. A read at that commit index could miss an acknowledged write.
  if (!lead.reads.due || !core.committedInTerm) return;
  lead.reads.start(core.log.commit);
  if (lead.isOnlyVoter) respond(core, lead.reads.finish(), lead.reads.index);
  else sendHeartbeatsToVoters(core);
}

function forwardRead(core: CoreState, requestId: number): void {
  core.outbox.send({ type: MessageType.ReadIndex, from: core.id, to: core.leader, term: core.term, requestId });
}

/** Called on every tick, since the request or its response may be lost. */
export function retryForwardedRead(core: CoreState): void {
  const requestId = core.forwarded.tick(core.options.heartbeatTicks);
  if (requestId !== 0) forwardRead(core, requestId);
}

/**
 * Counts a heartbeat response towards the round in flight. A response to an earlier round does not count: it may have
 * been sent before the reads arrived, and another leader may have been elected in between.
 */
export function countRoundAck(core: CoreState, lead: Leadership, member: MemberProgress, round: number): void {
  if (round === 0 || round !== lead.reads.inFlight) return;
  member.ackedRound = round;
  finishRound(core, lead);
}

/** Completes the round in flight if a quorum has confirmed it. */
export function finishRound(core: CoreState, lead: Leadership): void {
  const round = lead.reads.inFlight;
  if (round !== 0 && lead.roundConfirmed(round)) respond(core, lead.reads.finish(), lead.reads.index);
}

function respond(core: CoreState, batch: ReadBatch, at: number): void {
  for (const context of batch.own) core.reads.push({ context, index: index(at) });
  for (let i = 0; i < batch.followers.length; i++) respondTo(core, batch.followers[i]!, batch.requestIds[i]!, at);
}

function respondTo(core: CoreState, follower: ReplicaId, requestId: number, at: number | null): void {
  const member = core.leading?.member(follower);
  if (member !== undefined) {
    // The follower is about to wait for `at`. If the read starts a watch, it also waits for the entries in flight.
    member.awaitedIndex = core.log.last;
    member.defersCommits = false;
  }
  core.outbox.send({
    type: MessageType.ReadIndexResponse,
    from: core.id,
    to: follower,
    term: core.term,
    requestId,
    readIndex: at === null ? null : index(at),
  });
}

/**
 * Responds to a follower's request, or queues it for a round. Rejects it if we are not the leader or the queue is full.
 *
 * Section 6.4 runs a round for every such request; this shortcut is ours. The request has our term and was sent after
 * its reads arrived, so it proves what a heartbeat response would: its sender had not voted in a later term by then. If
 * the sender and the leader are a quorum, as among three voters, no round is needed. That halves the round trips of a
 * read on a follower.
 */
export function handleReadIndex(core: CoreState, { from, requestId }: ReadIndex): void {
  if (core.leading?.isQuorumWith(from) && core.committedInTerm) respondTo(core, from, requestId, core.log.commit);
  else if (!core.leading?.reads.addForwarded(from, requestId)) respondTo(core, from, requestId, null);
}

export function handleReadIndexResponse(core: CoreState, response: ReadIndexResponse): void {
  const contexts = core.forwarded.finish(response.requestId);
  if (contexts === null) return;
  for (const context of contexts) core.reads.push({ context, index: response.readIndex });
}
