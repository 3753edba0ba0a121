/**
 * Leader election (section 3.4). A candidate needs the votes of a majority, and any two majorities share a voter. Two
 * rules in `handleVoteRequest` build on that: one vote per term allows only one leader per term, and the election
 * restriction gives that leader every committed entry.
 *
 * An election begins with a PreVote round (section 9.6), which asks whether the replica could win and changes no term.
 * Without it, a partitioned replica would raise its term at every timeout, and depose a healthy leader on its return.
 */

import type { CoreState } from '../core-state.ts';
import { voteResult } from '../membership/quorum.ts';
import { MessageType, type VoteRequest, type VoteResponse } from '../messages.ts';
import { type Index, index, NO_REPLICA, type ReplicaId, type Term, term } from '../types.ts';

/** Only voters campaign. A received snapshot may change the configuration, so it must be durable first. */
function mayCampaign(core: CoreState): boolean {
  return core.role !== 'leader' && core.isVoter && !core.log.snapshotPending;
}

/**
 * Starts an election. A candidate that no voter has rejected retries in the same term, whereas section 3.4 starts a new
 * term. The missing votes may only be waiting for slow disks, and a new term would invalidate them.
 */
export function startElection(core: CoreState): void {
  // As in etcd, a replica does not campaign until it has applied the membership changes that it knows to be committed.
  // Otherwise its configuration could be two changes old (membership.ts). If {A, B, C} has grown to {A, B, C, D, E}, A
  // could win with B's vote while C wins the same term with those of D and E.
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

/**
 * Campaigns on TimeoutNow (section 3.10). The other voters still hear from the leader and would ignore a normal
 * campaign, so this one skips PreVote and overrides leader stickiness (section 4.2.3). All other voting rules apply.
 */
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
      // A real request waits until our new term and our own vote are durable (section 3.8). Otherwise we could win,
      // send entries, forget the term in a crash, win the same term again, and send other entries with the same index
      // and term.
      if (type === MessageType.PreVote) core.outbox.send(request);
      else core.outbox.sendAfterAppend(request);
    }
  }
}

/**
 * Vote requests and rejections carry the sender's commit index, which the dissertation's do not. It prevents this
 * deadlock: a leader applies its own removal and steps down before the others learn of the commit. They still need its
 * vote, which it denies if its log is longer, and it no longer campaigns itself.
 */
const commitInfo = ({ log }: CoreState): { readonly commit: Index; readonly commitTerm: Term } => ({
  commit: index(log.commit),
  commitTerm: term(log.termOrZero(log.commit)),
});

/**
 * Adopts the commit index of a vote message, if the local log has an entry with that index and term. By Log Matching
 * (section 3.5), the entries before it are then the committed ones too.
 */
export function learnCommitted(core: CoreState, message: VoteRequest | VoteResponse): void {
  const { type, term: sentTerm, commit, commitTerm } = message;
  const { log } = core;
  // The sender of a pre-vote request may be in a later term than ours, which we do not adopt. The leader of our term
  // may lack an entry that was committed in that later term. If we marked the entry as committed, that leader's Appends
  // would look like divergence (divergence.ts).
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
 * Leader stickiness (section 4.2.3): within the minimum election timeout of hearing from a leader, a replica ignores
 * vote requests for later terms and keeps its own term. The leader does so for as long as it leads. A removed replica
 * gets no heartbeats and may never learn of its removal, so it would otherwise depose one leader after another.
 * Comparing logs in a pre-vote is not enough, because the removed replica's log may be up to date.
 *
 * The exception is an election that the leader has asked for with TimeoutNow.
 */
export function ignoresVoteRequest(core: CoreState, request: VoteRequest): boolean {
  return !request.isTransfer && core.leader !== NO_REPLICA && core.electionElapsed < core.options.electionTicks;
}

/**
 * Handles Vote and PreVote without consulting the configuration (section 4.1). In particular a learner votes: it may
 * not know yet that it has been promoted, and the candidate may need its vote for a majority.
 */
export function handleVoteRequest(core: CoreState, request: VoteRequest): void {
  const isPreVote = request.type === MessageType.PreVote;
  // A replica votes for one candidate per term (section 3.4). With a second vote, two candidates could each reach a
  // majority and write different entries at the same index and term. The same candidate may ask again, since the grant
  // may have been lost. A replica that knows the term's leader grants no new vote. A pre-vote for a later term is not
  // limited, because it promises nothing.
  const canVote =
    core.vote === request.from ||
    (core.vote === NO_REPLICA && core.leader === NO_REPLICA) ||
    (isPreVote && request.term > core.term);
  // The election restriction (section 3.6.1): no vote for a candidate whose log is less up to date than ours. A
  // committed entry is on a majority, so a candidate that lacks it cannot win. Without the rule, A and B could commit
  // an entry while C is down, and C could then be elected and overwrite the entry.
  if (!canVote || !core.log.isUpToDate(request.lastIndex, request.lastTerm)) {
    rejectVote(core, request);
    return;
  }
  // A pre-vote request carries the term that its sender would start. The grant repeats that term instead of ours, which
  // may be lower, or the sender would drop the grant as outdated.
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
    // start a new term and invalidate that vote, so we do not respond, and the sender retries. This rule is ours.
    if (core.writes.idle) core.outbox.send(grant);
    return;
  }
  // Granting a vote delays our own campaign, to give the candidate time. A candidate that never receives our grant
  // repeats its request; restarting the timer each time would keep us from ever campaigning.
  if (core.vote !== request.from) core.restartElectionTimer();
  core.vote = request.from;
  // The grant waits until the vote is durable (section 3.8). Otherwise we could vote for A, forget the vote in a crash
  // and vote for B, and both could win the term.
  core.outbox.sendAfterAppend(grant);
}

export function handleVoteResponse(core: CoreState, response: VoteResponse): void {
  const expected = core.role === 'pre_candidate' ? MessageType.PreVoteResponse : MessageType.VoteResponse;
  if (core.role !== 'pre_candidate' && core.role !== 'candidate') return;
  if (response.type !== expected) return;
  // A granted pre-vote names the term that it was requested for. If that is not our next term, the grant is a late
  // response to an earlier round and does not count.
  if (core.role === 'pre_candidate' && !response.reject && response.term !== core.term + 1) return;
  countVote(core, response.from, !response.reject);
}

/**
 * Counts the candidate's own vote in term `votedIn`, now that it is durable (section 3.8). A single voter needs no
 * other vote, and would otherwise lead a term that a crash could make it forget.
 */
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
