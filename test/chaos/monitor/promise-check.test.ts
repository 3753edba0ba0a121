import { describe, expect, it } from 'vitest';
import { Journal } from '../../../src/kv/chaos/monitor/journal.ts';
import { PromiseCheck } from '../../../src/kv/chaos/monitor/promise-check.ts';
import { Channel, encodeMessages, type Message, MessageType } from '../../../src/raft/index.ts';
import { FRAGMENT_HEADER_BYTES, writeFragment } from '../../../src/raft/transport/wire-frame.ts';

const UNUSED = { commit: 0, commitTerm: 0, lastIndex: 0, lastTerm: 0, isTransfer: false, defersCommits: false };

/** Replica 2 on n2 sends these to replica 1 on n1. */
const message = (type: MessageType, term: number, fields: object = {}) =>
  ({ ...UNUSED, type, from: 2, to: 1, term, reject: false, ...fields }) as unknown as Message;
const grant = (term: number) => message(MessageType.VoteResponse, term);
const ack = (term: number, matchIndex: number) => message(MessageType.AppendResponse, term, { matchIndex });
const append = (term: number, termStartIndex: number, commit: number, from = 1) => {
  const empty = { prevIndex: 0, prevTerm: 0, prevChecksum: 0, entries: [], reachesLogEnd: false };
  return message(MessageType.Append, term, { ...empty, from, to: 3, termStartIndex, commit });
};

function bytesOf(sent: Message): Buffer {
  const frame = encodeMessages([{ group: 1, message: sent }])[0]!;
  const bytes = Buffer.alloc(FRAGMENT_HEADER_BYTES + frame.length);
  writeFragment(bytes, 0, Channel.Raft, frame, 0, frame.length);
  return bytes;
}

function watch(...before: Message[]) {
  const journal = new Journal(Date.now, () => undefined);
  const check = new PromiseCheck(journal);
  const send = (sent: Message): void => check.tap(`n${sent.from}`)(bytesOf(sent));
  before.forEach(send);
  const logs = (fields: object): string[] => {
    const held = { term: 5, vote: 0, last_index: 0, last_term: 0 };
    check.check({ node: 'n2', msg: 'replica resumed', group: 's1', replica: 2, ...held, ...fields });
    return journal.violationsOf('promises');
  };
  const restart = (fields: object): string[] => {
    check.beforeRestart('n2', false);
    return logs(fields);
  };
  return { check, send, logs, restart };
}

it('says what was promised and what was found', () => {
  expect(watch(grant(5), ack(5, 9)).restart({ last_index: 8, last_term: 4 })).toEqual([
    'replica 2 of s1 on n2 had promised a vote for replica 1 in term 5 and the log up to entry 9 in term 5; ' +
      'after a restart, it holds term 5, no vote, and a log up to entry 8 of term 4',
  ]);
});

describe('reports', () => {
  it.each([
    ['another vote', [grant(5)], { vote: 3 }, 'a vote for replica 1 in term 5'],
    ["a candidate's own vote", [message(MessageType.Vote, 5)], {}, 'a vote for replica 2 in term 5'],
    ["a leader's own vote", [append(5, 1, 0, 2)], {}, 'a vote for replica 2 in term 5'],
    ['an earlier term', [ack(6, 3)], { last_index: 3 }, 'promised term 6;'],
    ['a vote before a late message', [grant(5), ack(4, 3)], {}, 'a vote for replica 1 in term 5'],
    ['replaced entries that are back', [append(5, 7, 0), ack(5, 8)], { last_index: 9, last_term: 4 }, 'entry 8'],
    [
      'committed entries in a later term',
      [append(4, 1, 6), ack(4, 9), grant(5)],
      { vote: 1, last_index: 5 },
      'entry 6',
    ],
    ['a replica that has vanished', [grant(5)], { msg: 'replica created' }, 'was created again'],
  ])('%s', (_, sent, held, text) => {
    expect(watch(...sent).restart(held)).toEqual([expect.stringContaining(text)]);
  });
});

describe('accepts', () => {
  it.each([
    ['all that was promised', [grant(5), append(5, 7, 8), ack(5, 9)], { vote: 1, last_index: 9, last_term: 5 }],
    ['a later term without a vote', [grant(4)], {}],
    ['a vote that was stored but not sent', [ack(5, 3)], { vote: 3, last_index: 3 }],
    ['uncommitted entries that a later leader has replaced', [append(4, 1, 6), ack(4, 9)], { last_index: 6 }],
    ['a lack of committed entries that were never acknowledged', [append(4, 1, 9), ack(4, 6)], { last_index: 6 }],
    ['a rebuilt replica', [grant(5)], { msg: 'replica created', replica: 4 }],
    ['the loss of a pre-vote', [message(MessageType.PreVote, 6), message(MessageType.PreVoteResponse, 6)], {}],
    ['the loss of a term that only rejections had', [ack(6, 0), { ...grant(6), reject: true } as Message], {}],
  ])('%s', (_, sent, held) => {
    expect(watch(...sent).restart(held)).toEqual([]);
  });

  it('a log line that is read after the new process has made further promises', () => {
    const { check, send, logs } = watch(grant(5));
    check.beforeRestart('n2', false);
    send(grant(6));
    expect([logs({ vote: 1 }), check.comparisons]).toEqual([[], 1]);
  });

  it('losses on a damaged disk, also of promises that arrive late, but no later ones', () => {
    const { check, send, restart } = watch(grant(5));
    const oldConnection = check.tap('n2');
    check.beforeRestart('n2', true);
    oldConnection(bytesOf(grant(6)));
    expect(restart({})).toEqual([]);
    send(grant(5));
    expect(restart({})).toHaveLength(1);
  });
});
