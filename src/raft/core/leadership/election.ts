/**
 * Leader election (sections 3.4, 9.6). PreVote keeps a partitioned replica from raising the term of a healthy group. A
 * candidate requests votes and counts its own only once its vote is durable, so a restart cannot lead to two votes in
 * one term.
 */

import type { CoreState } from '../core-state.js';
import { voteResult } from '../membership/quorum.js';
import { MessageType, type VoteRequest, type VoteResponse } from '../messages.js';
import { type Index, index, NO_REPLICA, type ReplicaId, type Term, term } from '../types.js';

/** A pending snapshot may change the configuration, so it blocks campaigning. */
function mayCampaign(core: CoreState): boolean {
  return core.role !== 'leader' && core.isVoter && !core.log.snapshotPending;
}

/**
 * Starts an election. A candidate with no rejections retries in the same term, because votes may still be waiting on
 * slow disks and a new term would invalidate them.
 */
export function startElection(core: CoreState): void {
  // Membership changes take effect when they are applied. A replica that lags in applying could be two changes behind,
  // and win with a majority that does not intersect the current one.
  if (!mayCampaign(core) || core.hasUnappliedCommittedConf) return;
  if (core.role === 'candidate' && ![...core.votes.values()].includes(false)) {
    core.remainCandidate();
    requestVotes(core, MessageType.Vote, core.term, false);
    return;
  }
  core.becomePreCandidate();
  requestVotes(core, MessageType.PreVote, term(core.term + 1), false);
  // A pre-vote promises nothing, so the replica counts its own at once. A real vote counts only in `ownVotePersisted`.
  countVote(core, core.id, true);
}

/** Campaigns on TimeoutNow (section 3.10), skipping PreVote and overriding leader stickiness. */
export function campaignForTransfer(core: CoreState): void {
  if (!mayCampaign(core)) return;
  if (core.hasUnappliedCommittedConf) {
    core.campaignWhenApplied = true;
    return;
  }
  campaign(core, true);
}

function campaign(core: CoreState, isTransfer: boolean): void {
  core.becomeCandidate();
  requestVotes(core, MessageType.Vote, core.term, isTransfer);
}

function requestVotes(core: CoreState, type: VoteRequest['type'], forTerm: Term, isTransfer: boolean): void {
  const { log } = core;
  const requested = new Set<ReplicaId>([core.id]);
  for (const half of [core.conf.voters, core.conf.outgoing]) {
    for (const { id } of half) {
      if (requested.has(id)) continue;
      requested.add(id);
      const request: VoteRequest = {
        type,
        from: core.id,
        to: id,
        term: forTerm,
        lastIndex: index(log.last),
        lastTerm: term(log.lastTerm),
        ...commitInfo(core),
        isTransfer,
      };
      if (type === MessageType.PreVote) core.outbox.send(request);
      else core.outbox.sendAfterAppend(request);
    }
  }
}

/**
 * Vote requests and rejections carry the sender's commit index. This prevents a deadlock: a removed member has the
 * longest log and does not campaign, while the others need its vote until they learn that the removal is committed.
 */
const commitInfo = ({ log }: CoreState): { readonly commit: Index; readonly commitTerm: Term } => ({
  commit: index(log.commit),
  commitTerm: term(log.termOrZero(log.commit)),
});

/** Adopts the commit index of a vote message, if the local log has the same entry (Log Matching). */
export function learnCommitted(core: CoreState, message: VoteRequest | VoteResponse): void {
  const { type, term: sentTerm, commit, commitTerm } = message;
  const { log } = core;
  // A pre-vote request does not raise our term to its sender's. The leader of our term may rightly lack an entry that
  // was committed in a later one, and its Appends would then look like divergence.
  if (type === MessageType.PreVote && sentTerm > core.term + 1) return;
  if (core.leading !== null || log.snapshotPending || commit <= log.commit || !log.matches(commit, commitTerm)) return;
  log.commitTo(commit);
  // The new commit index may cover a membership change. The campaign would then count votes under an outdated
  // configuration, which `startElection` forbids.
  const campaigns = core.role === 'pre_candidate' || core.role === 'candidate';
  if (campaigns && core.hasUnappliedCommittedConf) core.becomeFollower(core.term, NO_REPLICA);
}

const responseTo = ({ type }: VoteRequest): VoteResponse['type'] =>
  type === MessageType.PreVote ? MessageType.PreVoteResponse : MessageType.VoteResponse;

export function rejectVote(core: CoreState, request: VoteRequest): void {
  const type = responseTo(request);
  core.outbox.send({ type, from: core.id, to: request.from, term: core.term, reject: true, ...commitInfo(core) });
}

/**
 * Leader stickiness (section 4.2.3): ignore vote requests within an election timeout of hearing from a leader, so that
 * removed or partitioned replicas cannot disrupt the group.
 */
export function ignoresVoteRequest(core: CoreState, request: VoteRequest): boolean {
  return !request.isTransfer && core.leader !== NO_REPLICA && core.electionElapsed < core.options.electionTicks;
}

/** Handles Vote and PreVote. Learners vote too, because they may not know yet that they were promoted. */
export function handleVoteRequest(core: CoreState, request: VoteRequest): void {
  const isPreVote = request.type === MessageType.PreVote;
  // A replica votes once per term (section 3.4), but repeats its grant, which may have been lost. One that knows the
  // term's leader has no reason to vote. A pre-vote concerns a later term, in which it has not voted yet.
  const canVote =
    core.vote === request.from ||
    (core.vote === NO_REPLICA && core.leader === NO_REPLICA) ||
    (isPreVote && request.term > core.term);
  if (!canVote || !core.log.isUpToDate(request.lastIndex, request.lastTerm)) {
    rejectVote(core, request);
    return;
  }
  // A pre-vote request carries the term that its sender would start, which is above ours. The grant must repeat that
  // term, or the sender would drop it as outdated.
  const grant: VoteResponse = {
    type: responseTo(request),
    from: core.id,
    to: request.from,
    term: request.term,
    reject: false,
    commit: index(0),
    commitTerm: term(0),
  };
  if (isPreVote) {
    // On a slow disk, our vote in another election may still be waiting for its sync. Granting a pre-vote now would
    // start a new term and void that vote, so we stay silent. The sender retries.
    if (core.writes.idle) core.outbox.send(grant);
    return;
  }
  // Granting a vote delays our own campaign, to give the candidate time. A candidate that never receives our grant
  // repeats its request; restarting the timer each time would keep us from ever campaigning.
  if (core.vote !== request.from) core.restartElectionTimer();
  core.vote = request.from;
  core.outbox.sendAfterAppend(grant);
}

export function handleVoteResponse(core: CoreState, response: VoteResponse): void {
  const expected = core.role === 'pre_candidate' ? MessageType.PreVoteResponse : MessageType.VoteResponse;
  if (core.role !== 'pre_candidate' && core.role !== 'candidate') return;
  if (response.type !== expected) return;
  // A grant names the term that it was requested for. Any other than our next one is a late response to an earlier
  // round, and says nothing about this one.
  if (core.role === 'pre_candidate' && !response.reject && response.term !== core.term + 1) return;
  countVote(core, response.from, !response.reject);
}

/** Counts the candidate's own vote in term `votedIn`, now that it is durable. */
export function ownVotePersisted(core: CoreState, votedIn: Term): void {
  if (core.role === 'candidate' && core.term === votedIn) countVote(core, core.id, true);
}

function countVote(core: CoreState, from: ReplicaId, granted: boolean): void {
  if (!core.votes.has(from)) core.votes.set(from, granted);
  switch (voteResult(core.conf.voters, core.conf.outgoing, core.votes)) {
    case 'won':
      if (core.role === 'pre_candidate') campaign(core, false);
      else core.becomeLeader();
      return;
    case 'lost':
      core.becomeFollower(core.term, NO_REPLICA);
      return;
    case 'pending':
      return;
  }
}
