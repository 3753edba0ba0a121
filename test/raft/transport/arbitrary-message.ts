/** Messages of every shape, for property tests. */
import * as fc from 'fast-check';
import { type Entry, type EntryKind, index, type Message, MessageType, term } from '../../../src/raft/core/index.ts';
import type { GroupMessage } from '../../../src/raft/transport/index.ts';

const whole = fc.oneof(fc.nat(1000), fc.nat(), fc.maxSafeNat());

const entries: fc.Arbitrary<Entry[]> = fc
  .tuple(
    fc.nat(),
    fc.array(fc.tuple(whole, fc.constantFrom<EntryKind>(0, 1, 2), fc.uint8Array({ maxLength: 200 })), { maxLength: 8 }),
  )
  .map(([first, rows]) =>
    rows.map(([t, kind, data], i) => ({ term: term(t), index: index(first + i), kind, data: Buffer.from(data) })),
  );

const anyIndex = whole.map(index);
const anyTerm = whole.map(term);
const flag = fc.boolean();
const header = <Type extends MessageType>(...types: Type[]) => ({
  type: fc.constantFrom(...types),
  from: whole,
  to: whole,
  term: anyTerm,
});
const committed = { commit: anyIndex, commitTerm: anyTerm };

const message: fc.Arbitrary<Message> = fc.oneof(
  fc.record({
    ...header(MessageType.PreVote, MessageType.Vote),
    ...committed,
    lastIndex: anyIndex,
    lastTerm: anyTerm,
    isTransfer: flag,
  }),
  fc.record({ ...header(MessageType.PreVoteResponse, MessageType.VoteResponse), ...committed, reject: flag }),
  {
    weight: 5,
    arbitrary: fc.record({
      ...header(MessageType.Append),
      prevIndex: anyIndex,
      prevTerm: anyTerm,
      prevChecksum: whole,
      entries,
      commit: anyIndex,
      termStartIndex: anyIndex,
      reachesLogEnd: flag,
    }),
  },
  fc.record({
    ...header(MessageType.AppendResponse),
    reject: fc.constant(false),
    matchIndex: anyIndex,
    defersCommits: flag,
  }),
  fc.record({
    ...header(MessageType.AppendResponse),
    reject: fc.constant(true),
    prevIndex: anyIndex,
    hintIndex: anyIndex,
    hintTerm: anyTerm,
  }),
  fc.record({
    ...header(MessageType.Heartbeat),
    commit: anyIndex,
    isCommitInTerm: flag,
    commitBound: anyIndex,
    sentTick: whole,
    readRound: whole,
    echoedNonce: whole,
  }),
  fc.record({ ...header(MessageType.HeartbeatResponse), sentTick: whole, readRound: whole, nonce: whole }),
  fc.record({ ...header(MessageType.ReadIndex), requestId: whole }),
  fc.record({ ...header(MessageType.ReadIndexResponse), requestId: whole, readIndex: fc.option(anyIndex) }),
  fc.record(header(MessageType.TimeoutNow)),
);

export const groupMessage: fc.Arbitrary<GroupMessage> = fc.record({
  group: fc.nat(0xffff_ffff),
  message,
});
