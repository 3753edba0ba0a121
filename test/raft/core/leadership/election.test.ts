/** Unit tests for campaigns, votes and pre-votes on a single core. */
import { describe, expect, it } from 'vitest';
import { index, MessageType, RaftCore, term } from '../../../../src/raft/core/index.ts';
import { confOf } from '../random-cluster.ts';
import { entry, leader, message, options } from '../single-core.ts';

const voteResponse = (from: number, atTerm: number, reject = false) =>
  message(MessageType.VoteResponse, from, atTerm, { reject });
const preVoteResponse = (from: number, atTerm: number, reject = false) =>
  message(MessageType.PreVoteResponse, from, atTerm, { reject });

/** A candidate whose own vote is not durable yet. */
function candidate(more: Parameters<typeof options>[0] = {}): { core: RaftCore; seq: number } {
  const core = new RaftCore(options(more));
  core.campaign();
  core.ready();
  for (const { id } of core.conf.voters) core.step(preVoteResponse(id, 1));
  const { seq } = core.ready();
  expect([core.role, core.term, seq]).toEqual(['candidate', 1, 1]);
  return { core, seq };
}

describe('a campaign', () => {
  it('is never started by a learner', () => {
    const core = new RaftCore(options({ conf: confOf([2, 3], [1]) }));
    core.campaign();
    for (let i = 0; i < 20; i++) core.tick();
    core.step(message(MessageType.TimeoutNow, 2, 0));
    expect([core.role, core.term, core.hasReady()]).toEqual(['learner', 0, false]);
  });

  it('is not started by the leader', () => {
    const core = leader();
    core.campaign();
    expect([core.role, core.term, core.hasReady()]).toEqual(['leader', 1, false]);
  });

  it('waits until a received snapshot is durable', () => {
    const core = new RaftCore(options());
    const snapshot = { index: index(5), term: term(1), conf: confOf([1, 2, 3]) };
    core.step(message(MessageType.InstallSnapshot, 2, 1, { snapshot }));
    const { seq } = core.ready();
    core.campaign();
    core.step(message(MessageType.TimeoutNow, 2, 1));
    expect(core.role).toBe('follower');
    core.persisted(seq);
    core.campaign();
    expect(core.role).toBe('pre_candidate');
  });

  it('sends pre-votes without waiting for the disk', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Append, 2, 1, { entries: [entry(1, 1)] }));
    core.ready();
    core.campaign();
    expect(core.ready().messages).toMatchObject([
      { type: MessageType.PreVote, to: 2, lastIndex: 1, term: 2 },
      { type: MessageType.PreVote, to: 3, lastIndex: 1, term: 2 },
    ]);
  });
});

describe('a vote', () => {
  it('is rejected by a follower with a leader in that term', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Heartbeat, 2, 5));
    core.ready();
    core.step(message(MessageType.Vote, 3, 5));
    expect(core.ready().messages).toMatchObject([{ type: MessageType.VoteResponse, to: 3, reject: true }]);
    expect(core.status().vote).toBe(0);
  });

  it('for oneself counts only when durable and in its own term', () => {
    const { core, seq } = candidate();
    // The disk is slow and 3 rejects, so a second attempt starts.
    core.step(voteResponse(3, 1, true));
    core.campaign();
    core.step(preVoteResponse(2, 2));
    const second = core.ready();
    core.persisted(seq);
    core.step(voteResponse(2, 2));
    expect([core.role, core.term]).toEqual(['candidate', 2]);
    core.persisted(second.seq);
    expect(core.role).toBe('leader');
  });

  it('cannot be changed by a later response', () => {
    const { core, seq } = candidate({ conf: confOf([1, 2, 3, 4, 5]) });
    core.persisted(seq);
    core.step(voteResponse(2, 1));
    core.step(voteResponse(2, 1, true));
    core.step(voteResponse(3, 1));
    expect(core.role).toBe('leader');
  });

  it('is ignored once a leader is known', () => {
    const { core } = candidate();
    core.step(message(MessageType.Heartbeat, 2, 1));
    core.step(voteResponse(2, 1, true));
    core.step(voteResponse(3, 1, true));
    expect([core.role, core.leader]).toEqual(['follower', 2]);
  });
});

describe('an election', () => {
  const ticks = (core: RaftCore, count: number): string => {
    for (let i = 0; i < count; i++) core.tick();
    return core.role;
  };

  const requests = (core: RaftCore): string[] =>
    core.ready().messages.map((m) => `${m.type === MessageType.Vote ? 'Vote' : m.type} ${m.term} of ${m.to}`);

  it('is retried in the same term until a voter rejects', () => {
    const { core, seq } = candidate();
    expect([ticks(core, 50), requests(core)]).toEqual(['candidate', []]);
    core.persisted(seq);
    for (let i = 0; i < 20; i++) {
      expect([ticks(core, 9), requests(core)]).toEqual(['candidate', []]);
      expect([ticks(core, 1), requests(core)]).toEqual(['candidate', ['Vote 1 of 2', 'Vote 1 of 3']]);
    }
    core.step(voteResponse(3, 1));
    expect([core.role, core.term]).toEqual(['leader', 1]);
  });

  it('is restarted one timeout after a split vote', () => {
    const { core, seq } = candidate();
    ticks(core, 50);
    core.persisted(seq);
    core.step(voteResponse(3, 1, true));
    expect([ticks(core, 9), ticks(core, 1)]).toEqual(['candidate', 'pre_candidate']);
  });

  it('in a stale term is rejected with the current term', () => {
    const core = new RaftCore(options({ hardState: { term: term(5), vote: 0, commit: index(0) } }));
    core.step(message(MessageType.Vote, 3, 4));
    expect(core.ready().messages).toMatchObject([{ type: MessageType.VoteResponse, to: 3, term: 5, reject: true }]);
  });

  it('is not delayed by repeated vote requests from another candidate', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Vote, 3, 1));
    core.persisted(core.ready().seq);
    ticks(core, 5);
    core.step(message(MessageType.Vote, 3, 1));
    core.ready();
    expect([ticks(core, 4), ticks(core, 1)]).toEqual(['follower', 'pre_candidate']);
  });

  it('is not started while a vote is being written', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Vote, 3, 1));
    const { seq } = core.ready();
    expect(ticks(core, 50)).toBe('follower');
    core.persisted(seq);
    expect([ticks(core, 9), ticks(core, 1)]).toEqual(['follower', 'pre_candidate']);
  });
});

describe('a pre-vote', () => {
  it('ends when a majority rejects it', () => {
    const core = new RaftCore(options());
    core.campaign();
    core.step(preVoteResponse(2, 0, true));
    expect(core.role).toBe('pre_candidate');
    core.step(preVoteResponse(3, 0, true));
    expect(core.role).toBe('follower');
  });

  it('is not granted while a vote is being written', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Vote, 3, 1));
    const { seq } = core.ready();
    core.step(message(MessageType.PreVote, 2, 2));
    expect(core.ready().messages).toEqual([]);
    core.persisted(seq);
    core.step(message(MessageType.PreVote, 2, 2));
    expect(core.ready().messages).toMatchObject([{ type: MessageType.PreVoteResponse, to: 2, reject: false }]);
  });

  it('granted for an earlier term does not count', () => {
    const core = new RaftCore(options());
    core.campaign();
    core.ready();
    // Another candidate starts that term in the meantime.
    core.step(message(MessageType.Vote, 3, 1));
    core.ready();
    core.campaign();
    core.step(preVoteResponse(2, 1));
    expect([core.role, core.term]).toEqual(['pre_candidate', 1]);
    core.step(preVoteResponse(2, 2));
    expect([core.role, core.term]).toEqual(['candidate', 2]);
  });
});

describe('forgetLeader', () => {
  const roleAfter = (core: RaftCore, ticks: number): string => {
    for (let i = 0; i < ticks; i++) core.tick();
    return core.role;
  };

  it('does nothing without a known leader', () => {
    const core = new RaftCore(options());
    core.forgetLeader();
    expect([roleAfter(core, 9), roleAfter(core, 1)]).toEqual(['follower', 'pre_candidate']);
  });

  it('stops shortening timeouts once a new leader is known', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Heartbeat, 2, 1));
    core.forgetLeader();
    core.step(message(MessageType.Heartbeat, 3, 2));
    core.persisted(core.ready().seq);
    expect([roleAfter(core, 9), roleAfter(core, 1)]).toEqual(['follower', 'pre_candidate']);
    const requests = (): number => core.ready().messages.length;
    expect(requests()).toBe(2);
    // The next attempt comes a whole timeout later.
    roleAfter(core, 9);
    expect(requests()).toBe(0);
    roleAfter(core, 1);
    expect(requests()).toBe(2);
  });
});
