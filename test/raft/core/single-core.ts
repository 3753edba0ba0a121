/** Helpers for driving a single core with hand-written messages. */
import { expect } from 'vitest';
import {
  type CoreOptions,
  type Entry,
  EntryKind,
  index,
  type Message,
  MessageType,
  NO_ENTRIES,
  RaftCore,
  term,
} from '../../../src/raft/core/index.ts';
import { confOf } from './random-cluster.ts';

export const options = (more: Partial<CoreOptions> = {}): CoreOptions => ({
  id: 1,
  electionTicks: 10,
  heartbeatTicks: 1,
  random: () => 0,
  maxInflightMessages: 16,
  maxInflightBytes: 1 << 20,
  maxMessageBytes: 1 << 16,
  maxUncommittedBytes: 1 << 20,
  hardState: { term: term(0), vote: 0, commit: index(0) },
  compacted: { index: index(0), term: term(0) },
  entries: [],
  applied: index(0),
  conf: confOf([1, 2, 3]),
  ...more,
});

const VOTE = { lastIndex: 0, lastTerm: 0, commit: 0, commitTerm: 0, isTransfer: false };
const GRANT = { reject: false, commit: 0, commitTerm: 0 };
const DEFAULTS = {
  [MessageType.PreVote]: VOTE,
  [MessageType.PreVoteResponse]: GRANT,
  [MessageType.Vote]: VOTE,
  [MessageType.VoteResponse]: GRANT,
  [MessageType.Append]: {
    prevIndex: 0,
    prevTerm: 0,
    prevChecksum: 0,
    entries: NO_ENTRIES,
    commit: 0,
    termStartIndex: 0,
    reachesLogEnd: false,
  },
  [MessageType.AppendResponse]: {
    reject: false,
    matchIndex: 0,
    defersCommits: false,
    prevIndex: 0,
    hintIndex: 0,
    hintTerm: 0,
  },
  [MessageType.Heartbeat]: {
    commit: 0,
    isCommitInTerm: false,
    commitBound: 0,
    sentTick: 0,
    readRound: 0,
    echoedNonce: 0,
  },
  [MessageType.HeartbeatResponse]: { sentTick: 0, readRound: 0, nonce: 0 },
  [MessageType.InstallSnapshot]: {},
  [MessageType.ReadIndex]: { requestId: 0 },
  [MessageType.ReadIndexResponse]: { requestId: 0, readIndex: 0 },
  [MessageType.TimeoutNow]: {},
};

/** A message to replica 1. Omitted fields are 0, false or empty. */
export const message = <Type extends MessageType>(
  type: Type,
  from: number,
  atTerm: number,
  more?: Partial<Message & { type: NoInfer<Type> }>,
): Message => ({ type, from, to: 1, term: term(atTerm), ...DEFAULTS[type], ...more }) as Message;

export const entry = (i: number, t: number, text = ''): Entry => ({
  term: term(t),
  index: index(i),
  kind: EntryKind.Command,
  data: Buffer.from(text),
});

/** A leader of term 1 whose no-op is replicated to all voters. */
export function leader(more: Partial<CoreOptions> = {}): RaftCore {
  const core = new RaftCore(options(more));
  core.campaign();
  core.ready();
  const others = core.conf.voters.map(({ id }) => id).filter((id) => id !== 1);
  for (const id of others) core.step(message(MessageType.PreVoteResponse, id, 1));
  core.persisted(core.ready().seq);
  for (const id of others) core.step(message(MessageType.VoteResponse, id, 1));
  core.persisted(core.ready().seq);
  for (const id of others) core.step(message(MessageType.AppendResponse, id, 1, { matchIndex: index(1) }));
  core.ready();
  core.applied(index(1));
  expect([core.role, core.hasCommittedInTerm(), core.hasReady()]).toEqual(['leader', true, false]);
  return core;
}
