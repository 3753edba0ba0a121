/** Handles an incoming message: applies the term rules (Raft paper, Figure 2), then dispatches by type. */
import type { CoreState } from './core-state.js';
import {
  campaignForTransfer,
  handleVoteRequest,
  handleVoteResponse,
  ignoresVoteRequest,
  learnCommitted,
  rejectVote,
} from './election.js';
import { handleAppend, handleHeartbeat, handleInstallSnapshot } from './follower.js';
import type { Leadership } from './leadership.js';
import { message } from './messages.js';
import { countRoundAck, handleReadIndex, handleReadIndexResponse } from './reads.js';
import { handleAppendResponse, handleHeartbeatResponse } from './replication.js';
import { maybeSendTimeoutNow } from './transfer.js';
import { type Message, MessageType, NO_REPLICA } from './types.js';

export function step(core: CoreState, incoming: Message): void {
  // Drop messages for a previous replica on this node, and those with an invalid sender.
  if (incoming.to !== core.id || incoming.from === core.id || incoming.from === NO_REPLICA) return;
  if (isVoteMessage(incoming.type)) learnCommitted(core, incoming);
  if (incoming.term > core.term) {
    if (!acceptHigherTerm(core, incoming)) return;
  } else if (incoming.term < core.term) {
    handleLowerTerm(core, incoming);
    return;
  }
  dispatch(core, incoming);
}

const isFromLeader = (type: MessageType): boolean =>
  type === MessageType.Append || type === MessageType.Heartbeat || type === MessageType.InstallSnapshot;

const isVoteRequest = (type: MessageType): boolean => type === MessageType.PreVote || type === MessageType.Vote;

const isVoteMessage = (type: MessageType): boolean =>
  isVoteRequest(type) || type === MessageType.PreVoteResponse || type === MessageType.VoteResponse;

/** Returns false if the message must be ignored. */
function acceptHigherTerm(core: CoreState, incoming: Message): boolean {
  const { type } = incoming;
  if (isVoteRequest(type) && ignoresVoteRequest(core, incoming)) return false;
  // A pre-vote and its grant carry a future term. A rejection carries the sender's actual term.
  if (type === MessageType.PreVote || (type === MessageType.PreVoteResponse && !incoming.reject)) return true;
  core.becomeFollower(incoming.term, isFromLeader(type) ? incoming.from : NO_REPLICA);
  return true;
}

function handleLowerTerm(core: CoreState, incoming: Message): void {
  if (isFromLeader(incoming.type)) {
    // Tell a stale leader our term. Otherwise we would ignore it and its followers would ignore us indefinitely. Index
    // 0 acknowledges nothing.
    core.outbox.send(message(MessageType.AppendResponse, core.id, incoming.from, core.term));
  } else if (isVoteRequest(incoming.type)) {
    // Prevents a deadlock between a replica with a higher term and one with a longer log.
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

function onHeartbeatResponse(core: CoreState, lead: Leadership, response: Message): void {
  const member = handleHeartbeatResponse(core, response);
  if (member !== undefined) countRoundAck(core, lead, member, response.context);
}
