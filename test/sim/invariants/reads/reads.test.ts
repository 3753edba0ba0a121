import { describe, expect, it } from 'vitest';
import { type ConfState, index, type Message, MessageType } from '../../../../src/raft/core/index.js';
import { CompleteReads } from './complete-reads.js';
import { ConfirmedReads } from './confirmed-reads.js';

const { HeartbeatResponse, ReadIndex, ReadIndexResponse } = MessageType;
const NOTHING = { reads: [], messages: [], messagesAfterAppend: [] };
const UNCONFIRMED = [expect.stringContaining('without a later confirmation')];

/** Replica 1 leads. */
function group(voters = [1, 2, 3], outgoing: number[] = []) {
  const failed: string[] = [];
  const invariant = new ConfirmedReads((what) => failed.push(what));
  const members = (ids: number[]) => ids.map((id) => ({ id, node: `n${id}` }));
  const conf: ConfState = {
    voters: members(voters),
    outgoing: members(outgoing),
    learners: [],
    learnersNext: [],
    autoLeave: false,
  };
  const cores = [0, 1, 2, 3, 4, 5].map((id) => ({ id, conf }));
  return {
    failed,
    ask: (id: number) => invariant.asked(cores[id]!, 7),
    grant: (id: number) => invariant.said(cores[id]!, { ...NOTHING, reads: [{ context: 7, index: index(9) }] }),
    send: (type: MessageType, from: number, to: number) => {
      const message = { type, from, to, context: 1, reject: false } as Message;
      invariant.said(cores[from]!, { ...NOTHING, messages: [message] });
      return { arrive: () => invariant.heard(cores[to]!, message) };
    },
  };
}

describe('ConfirmedReads', () => {
  it('accepts leader and follower reads confirmed by a later quorum', () => {
    const { ask, send, grant, failed } = group();
    ask(1);
    ask(3);
    send(ReadIndex, 3, 1).arrive();
    send(HeartbeatResponse, 2, 1).arrive();
    send(ReadIndex, 3, 1).arrive();
    grant(1);
    send(ReadIndexResponse, 1, 3).arrive();
    grant(3);
    expect(failed).toEqual([]);
  });

  it('detects confirmation by a response that was already in flight', () => {
    const { ask, send, grant, failed } = group();
    const early = send(HeartbeatResponse, 2, 1);
    ask(1);
    early.arrive();
    grant(1);
    expect(failed).toEqual(UNCONFIRMED);
  });

  it('detects confirmation by one half of a joint configuration', () => {
    const { ask, send, grant, failed } = group([1, 4, 5], [1, 2, 3]);
    ask(1);
    send(HeartbeatResponse, 4, 1).arrive();
    grant(1);
    expect(failed).toEqual(UNCONFIRMED);
  });

  it('detects a follower read granted without a quorum', () => {
    const { send, failed } = group();
    send(ReadIndex, 3, 1).arrive();
    send(ReadIndexResponse, 1, 3);
    expect(failed).toEqual(UNCONFIRMED);
  });
});

describe('CompleteReads', () => {
  it('requires only the entries committed before the read started', () => {
    const failed: string[] = [];
    let committed = 5;
    const invariant = new CompleteReads(
      () => committed,
      (what) => failed.push(what),
    );
    const first = invariant.asked({ group: 1, applied: 5 });
    committed = 6;
    first();
    expect(failed).toEqual([]);
    invariant.asked({ group: 1, applied: 5 })();
    expect(failed).toEqual([expect.stringContaining('s1 served index 5, but 6 was committed')]);
  });
});
