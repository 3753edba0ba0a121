/** Pins the bytes of every Raft message. Release 0.4.0 produced them, so a change here breaks rolling upgrades. */
import { expect, it } from 'vitest';
import { type Message, MessageType } from '../../../src/raft/core/index.ts';
import { decodeMessages, encodeMessages, type GroupMessage } from '../../../src/raft/transport/index.ts';

const VERSION_AND_GROUP = '01 05000000';
const FROM_TO_TERM = '0600000000000000 0700000000000000 0300000000000000';

const RELEASED: [name: string, fields: Record<string, unknown>, hex: string][] = [
  [
    'a pre-vote request',
    { type: MessageType.PreVote, lastIndex: 17, lastTerm: 2, commit: 15, commitTerm: 1, isTransfer: false },
    `0100 ${FROM_TO_TERM} 1100000000000000 0200000000000000 0f00000000000000 0100000000000000 0000000000000000`,
  ],
  [
    'a vote request',
    { type: MessageType.Vote, lastIndex: 17, lastTerm: 2, commit: 15, commitTerm: 1, isTransfer: false },
    `0300 ${FROM_TO_TERM} 1100000000000000 0200000000000000 0f00000000000000 0100000000000000 0000000000000000`,
  ],
  [
    'a vote request of a transfer',
    { type: MessageType.Vote, lastIndex: 17, lastTerm: 2, commit: 15, commitTerm: 1, isTransfer: true },
    `0300 ${FROM_TO_TERM} 1100000000000000 0200000000000000 0f00000000000000 0100000000000000 0100000000000000`,
  ],
  [
    'a granted pre-vote',
    { type: MessageType.PreVoteResponse, reject: false, commit: 0, commitTerm: 0 },
    `0200 ${FROM_TO_TERM} 0000000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000`,
  ],
  [
    'a rejected pre-vote',
    { type: MessageType.PreVoteResponse, reject: true, commit: 15, commitTerm: 1 },
    `0201 ${FROM_TO_TERM} 0000000000000000 0000000000000000 0f00000000000000 0100000000000000 0000000000000000`,
  ],
  [
    'a granted vote',
    { type: MessageType.VoteResponse, reject: false, commit: 0, commitTerm: 0 },
    `0400 ${FROM_TO_TERM} 0000000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000`,
  ],
  [
    'a rejected vote',
    { type: MessageType.VoteResponse, reject: true, commit: 15, commitTerm: 1 },
    `0401 ${FROM_TO_TERM} 0000000000000000 0000000000000000 0f00000000000000 0100000000000000 0000000000000000`,
  ],
  [
    'a probe',
    {
      type: MessageType.Append,
      prevIndex: 17,
      prevTerm: 2,
      prevChecksum: 2 ** 32,
      entries: [],
      commit: 15,
      termStartIndex: 19,
      reachesLogEnd: false,
    },
    `0500 ${FROM_TO_TERM} 1100000000000000 0200000000000000 0f00000000000000 1300000000000000 0000000001000000`,
  ],
  [
    'the last entries of a log',
    {
      type: MessageType.Append,
      prevIndex: 17,
      prevTerm: 2,
      prevChecksum: 0,
      entries: [
        { term: 2, index: 18, kind: 0, data: Buffer.from('ab') },
        { term: 3, index: 19, kind: 2, data: Buffer.alloc(0) },
      ],
      commit: 15,
      termStartIndex: 19,
      reachesLogEnd: true,
    },
    `0505 ${FROM_TO_TERM} 1100000000000000 0200000000000000 0f00000000000000 1300000000000000 0000000000000000
     12000000000000000200000002000000000000000002000000616203000000000000000200000000`,
  ],
  [
    'an acceptance',
    { type: MessageType.AppendResponse, reject: false, matchIndex: 19, defersCommits: false },
    `0600 ${FROM_TO_TERM} 1300000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000`,
  ],
  [
    'an acceptance that defers commits',
    { type: MessageType.AppendResponse, reject: false, matchIndex: 19, defersCommits: true },
    `0600 ${FROM_TO_TERM} 1300000000000000 0000000000000000 0000000000000000 0000000000000000 0100000000000000`,
  ],
  [
    'a rejected Append',
    { type: MessageType.AppendResponse, reject: true, prevIndex: 17, hintIndex: 12, hintTerm: 1 },
    `0601 ${FROM_TO_TERM} 1100000000000000 0100000000000000 0000000000000000 0c00000000000000 0000000000000000`,
  ],
  [
    'a heartbeat',
    {
      type: MessageType.Heartbeat,
      commit: 19,
      isCommitInTerm: true,
      commitBound: 20,
      sentTick: 33,
      readRound: 4,
      echoedNonce: 2 ** 47,
    },
    `0701 ${FROM_TO_TERM} 1400000000000000 2100000000000000 1300000000000000 0000000000800000 0400000000000000`,
  ],
  [
    'a heartbeat of an unconfirmed leader',
    {
      type: MessageType.Heartbeat,
      commit: 15,
      isCommitInTerm: false,
      commitBound: 2 ** 53 - 1,
      sentTick: 33,
      readRound: 0,
      echoedNonce: 0,
    },
    `0700 ${FROM_TO_TERM} ffffffffffff1f00 2100000000000000 0f00000000000000 0000000000000000 0000000000000000`,
  ],
  [
    'a heartbeat response',
    { type: MessageType.HeartbeatResponse, sentTick: 33, readRound: 4, nonce: 2 ** 47 },
    `0800 ${FROM_TO_TERM} 0000000000000000 2100000000000000 0000000000000000 0000000000800000 0400000000000000`,
  ],
  [
    'a read request',
    { type: MessageType.ReadIndex, requestId: 68 },
    `0a00 ${FROM_TO_TERM} 0000000000000000 0000000000000000 0000000000000000 0000000000000000 4400000000000000`,
  ],
  [
    'a granted read',
    { type: MessageType.ReadIndexResponse, requestId: 68, readIndex: 19 },
    `0b00 ${FROM_TO_TERM} 1300000000000000 0000000000000000 0000000000000000 0000000000000000 4400000000000000`,
  ],
  [
    'a rejected read',
    { type: MessageType.ReadIndexResponse, requestId: 68, readIndex: null },
    `0b01 ${FROM_TO_TERM} 0000000000000000 0000000000000000 0000000000000000 0000000000000000 4400000000000000`,
  ],
  [
    'TimeoutNow',
    { type: MessageType.TimeoutNow },
    `0c00 ${FROM_TO_TERM} 0000000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000`,
  ],
];

it.each(RELEASED)('encodes and decodes %s', (_, fields, hex) => {
  const frame = Buffer.from((VERSION_AND_GROUP + hex).replaceAll(/\s/g, ''), 'hex');
  const batch = [{ group: 5, message: { from: 6, to: 7, term: 3, ...fields } as Message }];
  expect(encodeMessages(batch)).toEqual([frame]);
  const decoded: GroupMessage[] = [];
  decodeMessages(frame, (group, message) => decoded.push({ group, message }));
  expect(decoded).toEqual(batch);
});

it('covers every type that is sent', () => {
  const pinned = RELEASED.map(([, fields]) => fields['type']);
  expect(Object.values(MessageType).filter((type) => !pinned.includes(type))).toEqual([MessageType.InstallSnapshot]);
});
