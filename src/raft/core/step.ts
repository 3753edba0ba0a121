/** Handles an incoming message: applies the term rules (section 3.3), then dispatches by type. */

import type { CoreState } from './core-state.ts';
import {
  campaignForTransfer,
  handleVoteRequest,
  handleVoteResponse,
  ignoresVoteRequest,
  learnCommitted,
  rejectVote,
} from './leadership/election.ts';
import type { Leadership } from './leadership/leadership.ts';
import { maybeSendTimeoutNow } from './leadership/transfer.ts';
import { type HeartbeatResponse, isVoteRequest, isVoteResponse, type Message, MessageType } from './messages.ts';
import { countRoundAck, handleReadIndex, handleReadIndexResponse } from './reads/reads.ts';
import { handleAppend, handleHeartbeat, handleInstallSnapshot } from './replication/follower.ts';
import { handleAppendResponse, handleHeartbeatResponse } from './replication/replication.ts';
import { index, NO_REPLICA } from './types.ts';

export function step(core: CoreState, incoming: Message): void {
  // A rebuilt replica gets a new id (section 3.8). A message for the old id relies on entries and votes that the new
  // replica does not have, so it is dropped. So is a message with an impossible sender.
  if (incoming.to !== core.id || incoming.from === core.id || incoming.from === NO_REPLICA) return;
  if (incoming.term > core.term && !acceptHigherTerm(core, incoming)) return;
  if (isVoteRequest(incoming) || isVoteResponse(incoming)) learnCommitted(core, incoming);
  if (incoming.term < core.term) handleLowerTerm(core, incoming);
  else dispatch(core, incoming);
}

const isFromLeader = (type: MessageType): boolean =>
  type === MessageType.Append || type === MessageType.Heartbeat || type === MessageType.InstallSnapshot;

/**
 * Handles a term above ours: the replica adopts it and becomes a follower, whatever its role was (section 3.3). The
 * later term may already have a leader, so a leader or candidate of our term is out of date. There are two exceptions,
 * leader stickiness and PreVote. Returns false if the message must be ignored.
 */
function acceptHigherTerm(core: CoreState, incoming: Message): boolean {
  const { type } = incoming;
  if (isVoteRequest(incoming) && ignoresVoteRequest(core, incoming)) return false;
  // A pre-vote request and its grant carry a term that has not begun. Adopting that term would depose the leader, which
  // PreVote exists to prevent (section 9.6). A rejection carries the sender's actual term, which we adopt as usual.
  if (type === MessageType.PreVote || (type === MessageType.PreVoteResponse && !incoming.reject)) return true;
  core.becomeFollower(incoming.term, isFromLeader(type) ? incoming.from : NO_REPLICA);
  return true;
}

/**
 * A message of an earlier term never adds an entry or wins a vote (section 3.3). Otherwise a deposed leader could
 * overwrite its successor's entries, or commit an entry with the help of a replica that has already voted for a
 * candidate without that entry. Leaders and candidates get a response with the current term.
 */
function handleLowerTerm(core: CoreState, incoming: Message): void {
  if (isFromLeader(incoming.type)) {
    // Our term can exceed that of a working leader, if we started an election just before a partition. We then ignore
    // the leader, and its followers ignore our vote requests, so we could never rejoin. This response carries our term,
    // which makes the leader step down. Index 0 acknowledges nothing.
    core.outbox.send({
      type: MessageType.AppendResponse,
      from: core.id,
      to: incoming.from,
      term: core.term,
      reject: false,
      matchIndex: index(0),
      defersCommits: false,
    });
  } else if (isVoteRequest(incoming)) {
    // The sender may have the most up-to-date log, and so be the only replica that can win. Its pre-votes fail as long
    // as its term is behind ours, so the rejection tells it our term. Otherwise the group might never elect a leader.
    rejectVote(core, incoming);
  }
}

/** `incoming.term` is ours, or a later one for PreVote and its grant. */
function dispatch(core: CoreState, incoming: Message): void {
  switch (incoming.type) {
    case MessageType.PreVote:
    case MessageType.Vote:
      handleVoteRequest(core, incoming);
      return;
    case MessageType.PreVoteResponse:
    case MessageType.VoteResponse:
      handleVoteResponse(core, incoming);
      return;
    case MessageType.Append:
      core.onLeaderMessage(incoming.from);
      handleAppend(core, incoming);
      return;
    case MessageType.Heartbeat:
      core.onLeaderMessage(incoming.from);
      handleHeartbeat(core, incoming);
      return;
    case MessageType.InstallSnapshot:
      core.onLeaderMessage(incoming.from);
      handleInstallSnapshot(core, incoming);
      return;
    case MessageType.AppendResponse:
      if (core.leading === null) return;
      handleAppendResponse(core, incoming);
      maybeSendTimeoutNow(core);
      return;
    case MessageType.HeartbeatResponse:
      if (core.leading !== null) onHeartbeatResponse(core, core.leading, incoming);
      return;
    case MessageType.ReadIndex:
      handleReadIndex(core, incoming);
      return;
    case MessageType.ReadIndexResponse:
      handleReadIndexResponse(core, incoming);
      return;
    case MessageType.TimeoutNow:
      if (core.role === 'follower') campaignForTransfer(core);
      return;
  }
}

function onHeartbeatResponse(core: CoreState, lead: Leadership, response: HeartbeatResponse): void {
  const member = handleHeartbeatResponse(core, response);
  if (member !== undefined) countRoundAck(core, lead, member, response.readRound);
}
