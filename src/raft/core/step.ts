/** Handles an incoming message: applies the term rules (Raft paper, Figure 2), then dispatches by type. */

import type { CoreState } from './core-state.js';
import {
  campaignForTransfer,
  handleVoteRequest,
  handleVoteResponse,
  ignoresVoteRequest,
  learnCommitted,
  rejectVote,
} from './leadership/election.js';
import type { Leadership } from './leadership/leadership.js';
import { maybeSendTimeoutNow } from './leadership/transfer.js';
import { type HeartbeatResponse, isVoteRequest, isVoteResponse, type Message, MessageType } from './messages.js';
import { countRoundAck, handleReadIndex, handleReadIndexResponse } from './reads/reads.js';
import { handleAppend, handleHeartbeat, handleInstallSnapshot } from './replication/follower.js';
import { handleAppendResponse, handleHeartbeatResponse } from './replication/replication.js';
import { index, NO_REPLICA } from './types.js';

export function step(core: CoreState, incoming: Message): void {
  // A node whose replica is rebuilt gets a new replica id. Messages for the old id assume its log and its votes, so
  // they are dropped, as are those with an impossible sender.
  if (incoming.to !== core.id || incoming.from === core.id || incoming.from === NO_REPLICA) return;
  if (incoming.term > core.term && !acceptHigherTerm(core, incoming)) return;
  if (isVoteRequest(incoming) || isVoteResponse(incoming)) learnCommitted(core, incoming);
  if (incoming.term < core.term) handleLowerTerm(core, incoming);
  else dispatch(core, incoming);
}

const isFromLeader = (type: MessageType): boolean =>
  type === MessageType.Append || type === MessageType.Heartbeat || type === MessageType.InstallSnapshot;

/** Returns false if the message must be ignored. */
function acceptHigherTerm(core: CoreState, incoming: Message): boolean {
  const { type } = incoming;
  if (isVoteRequest(incoming) && ignoresVoteRequest(core, incoming)) return false;
  // A pre-vote request and its grant carry a term that has not begun; adopting it would defeat the purpose of PreVote.
  // A rejection carries the sender's actual term, which we adopt as usual.
  if (type === MessageType.PreVote || (type === MessageType.PreVoteResponse && !incoming.reject)) return true;
  core.becomeFollower(incoming.term, isFromLeader(type) ? incoming.from : NO_REPLICA);
  return true;
}

function handleLowerTerm(core: CoreState, incoming: Message): void {
  if (isFromLeader(incoming.type)) {
    // Our term can exceed that of a working leader, if we started an election just before a partition. We then ignore
    // the leader, and its followers ignore our vote requests while they hear from it. This response tells it our term,
    // so that it steps down. Index 0 acknowledges nothing.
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
    // A replica with a longer log but a lower term may be the only one that can win. The rejection tells it our term;
    // without it, neither of us would ever be elected.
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
