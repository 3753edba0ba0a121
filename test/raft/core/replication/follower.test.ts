/** Unit tests for a follower's handling of snapshots and of stale or malformed messages. */
import { describe, expect, it } from 'vitest';
import { index, MessageType, RaftCore, type SnapshotMeta, term } from '../../../../src/raft/core/index.ts';
import { confOf } from '../random-cluster.ts';
import { message, options } from '../single-core.ts';

const snapshotOf = (more: Partial<SnapshotMeta> = {}): SnapshotMeta => ({
  index: index(5),
  term: term(1),
  conf: confOf([1, 2, 3]),
  ...more,
});

function received(snapshot: SnapshotMeta): RaftCore {
  const core = new RaftCore(options());
  core.step(message(MessageType.InstallSnapshot, 2, 1, { snapshot }));
  return core;
}

describe('a snapshot', () => {
  it('is installed by voters, outgoing voters and learners', () => {
    const joint = { ...confOf([2, 3]), outgoing: confOf([1, 2, 3]).voters };
    for (const conf of [confOf([1, 2, 3]), confOf([2, 3], [1]), joint]) {
      const core = received(snapshotOf({ conf }));
      expect([core.lastIndex, core.conf]).toEqual([5, conf]);
    }
  });

  it('is ignored if it does not list this replica', () => {
    const core = received(snapshotOf({ conf: confOf([2, 3], [4]) }));
    expect([core.lastIndex, core.conf]).toEqual([0, confOf([1, 2, 3])]);
    const { messages, messagesAfterAppend, snapshot } = core.ready();
    expect(snapshot).toBeNull();
    expect([...messages, ...messagesAfterAppend]).toMatchObject([{ type: MessageType.AppendResponse, matchIndex: 0 }]);
  });

  it('is dropped if it is from a future term', () => {
    const core = received(snapshotOf({ term: term(2) }));
    const { messages, messagesAfterAppend } = core.ready();
    expect([core.lastIndex, messages, messagesAfterAppend]).toEqual([0, [], []]);
  });
});

describe('a leader of an earlier term', () => {
  it('receives the current term in response to any message', () => {
    for (const type of [MessageType.Append, MessageType.Heartbeat, MessageType.InstallSnapshot]) {
      const core = new RaftCore(options({ hardState: { term: term(3), vote: 0, commit: index(0) } }));
      core.step(message(type, 2, 1, type === MessageType.InstallSnapshot ? { snapshot: snapshotOf() } : {}));
      expect(core.ready().messages).toMatchObject([
        { type: MessageType.AppendResponse, to: 2, term: 3, matchIndex: 0 },
      ]);
      expect(core.leader).toBe(0);
    }
  });
});

describe('an Append', () => {
  it('is dropped if its previous entry is from a future term', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Append, 2, 1, { prevIndex: index(1), prevTerm: term(2) }));
    const { messages, messagesAfterAppend } = core.ready();
    expect([messages, messagesAfterAppend]).toEqual([[], []]);
  });
});
