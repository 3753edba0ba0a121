/** Formats messages, entries and configurations for the output of data-driven tests. */
import {
  type ConfChange,
  type ConfState,
  decodeConfChange,
  type Entry,
  EntryKind,
  type Member,
  type Message,
  MessageType,
  type RaftCore,
} from '../../../src/raft/core/index.ts';

const text = new TextDecoder();

const TYPE_NAMES = Object.fromEntries(Object.entries(MessageType).map(([name, type]) => [type, name])) as Record<
  MessageType,
  keyof typeof MessageType
>;

export const typeName = (message: Message): string => TYPE_NAMES[message.type];

const ids = (members: readonly Member[]): string => members.map((member) => member.id).join(' ');

export function showConf(conf: ConfState): string {
  let shown = `voters (${ids(conf.voters)})`;
  if (conf.outgoing.length > 0) shown += ` and outgoing (${ids(conf.outgoing)})`;
  if (conf.learners.length > 0) shown += ` learners (${ids(conf.learners)})`;
  if (conf.learnersNext.length > 0) shown += ` learners next (${ids(conf.learnersNext)})`;
  if (conf.autoLeave) shown += ' auto-leave';
  return shown;
}

function showChange(change: ConfChange): string {
  if (change.steps.length === 0) return 'leave joint';
  return change.steps.map((step) => `${step.op} ${step.op === 'remove' ? step.id : step.member.id}`).join(', ');
}

export function showEntry(entry: Entry): string {
  const at = `${entry.index}/${entry.term}`;
  if (entry.kind === EntryKind.Noop) return `${at} noop`;
  if (entry.kind === EntryKind.ConfChange) return `${at} {${showChange(decodeConfChange(entry.data))}}`;
  return `${at} ${entry.data.length > 20 ? `<${entry.data.length} bytes>` : text.decode(entry.data)}`;
}

export const showEntries = (entries: readonly Entry[]): string => `[${entries.map(showEntry).join(', ')}]`;

function showBody(message: Message): string {
  switch (message.type) {
    case MessageType.PreVote:
    case MessageType.Vote:
      return `last ${message.lastIndex}/${message.lastTerm}${message.isTransfer ? ', forced' : ''}`;
    case MessageType.PreVoteResponse:
    case MessageType.VoteResponse:
      return message.reject ? `rejected, committed ${message.commit}/${message.commitTerm}` : 'granted';
    case MessageType.Append:
      return `after ${message.prevIndex}/${message.prevTerm} ${showEntries(message.entries)} commit ${message.commit}`;
    case MessageType.AppendResponse:
      if (!message.reject) return `has up to ${message.matchIndex}${message.defersCommits ? ', defers commits' : ''}`;
      return `rejected after ${message.prevIndex}, hint ${message.hintIndex}/${message.hintTerm}`;
    case MessageType.Heartbeat:
      return `commit ${message.commit} of ${message.commitBound}${message.readRound === 0 ? '' : ` round ${message.readRound}`}`;
    case MessageType.HeartbeatResponse:
      return message.readRound === 0 ? '' : `round ${message.readRound}`;
    case MessageType.InstallSnapshot: {
      const { snapshot } = message;
      return `${snapshot.index}/${snapshot.term}, ${showConf(snapshot.conf)}`;
    }
    case MessageType.ReadIndex:
      return `request ${message.requestId}`;
    case MessageType.ReadIndexResponse:
      return `request ${message.requestId}: ${message.readIndex === null ? 'not leader' : `index ${message.readIndex}`}`;
    case MessageType.TimeoutNow:
      return '';
  }
}

export function showMessage(message: Message): string {
  const body = showBody(message);
  const head = `${message.from}->${message.to} ${TYPE_NAMES[message.type]} term ${message.term}`;
  return body === '' ? head : `${head}: ${body}`;
}

/** Terms of the entries in memory, as the figures of the paper show logs. */
export function showLog(core: RaftCore): string {
  const terms: string[] =
    core.firstIndex > 1 ? [`..${core.firstIndex - 1}/${core.termAt((core.firstIndex - 1) as never)}`] : [];
  for (const entry of core.entriesFrom(core.firstIndex, Number.POSITIVE_INFINITY)) terms.push(String(entry.term));
  return `[${terms.join(' ')}]`;
}
