/** Tests the invariants that observe a Raft core's messages. */
import { describe, expect, it } from 'vitest';
import { EntryKind, type Message, MessageType, type RaftCore, type Ready } from '../../../src/raft/core/index.ts';
import type { CoreListener } from './core-listener.ts';
import { ElectedByQuorum } from './election/elected-by-quorum.ts';
import { ElectionRestriction } from './election/election-restriction.ts';
import { HigherTermAdopted } from './election/higher-term-adopted.ts';
import { HigherTermReported } from './election/higher-term-reported.ts';
import { PreVoteGranted } from './election/pre-vote-granted.ts';
import { RejectedCandidateRestarts } from './election/rejected-candidate-restarts.ts';
import { OneChangeAtATime } from './membership/one-change-at-a-time.ts';
import { AppendRetried } from './replication/append-retried.ts';

type Rule = new (failed: (what: string) => void) => CoreListener;

/** Messages received, followed by the resulting Ready. */
type Turn = readonly [received: readonly object[], ready: object];

/** Runs the rule on replica 1 in term 5. */
function holdsOver(Rule: Rule, state: object, turns: readonly Turn[]): boolean {
  const failed: string[] = [];
  const rule = new Rule((what) => failed.push(what));
  const core = { id: 1, term: 5, ...state } as RaftCore;
  for (const [received, ready] of turns) {
    for (const message of received) rule.onMessage?.(core, message as Message);
    rule.onReady(core, { messages: [], messagesAfterAppend: [], entries: [], ...ready } as unknown as Ready);
  }
  return failed.length === 0;
}

const holds = (Rule: Rule, state: object, ...turn: Turn): boolean => holdsOver(Rule, state, [turn]);

describe('Raft core rules', () => {
  it('ElectionRestriction: a vote must be stored', () => {
    const request = { type: MessageType.Vote, from: 2, term: 5, lastTerm: 4 };
    const messages = [{ type: MessageType.VoteResponse, to: 2, term: 5 }];
    const storing = (vote: number) =>
      holds(ElectionRestriction, { termAt: () => 1 }, [request], { messages, hardState: { term: 5, vote } });
    expect([storing(2), storing(0)]).toEqual([true, false]);
  });

  it.each([
    [10, 4, true],
    [2, 5, true],
    [9, 4, false],
    [99, 3, false],
  ])(
    'ElectionRestriction: with entry 10 of term 4, a vote for entry %i of term %i is valid: %s',
    (lastIndex, lastTerm, valid) => {
      const request = { type: MessageType.Vote, from: 2, term: 6, lastIndex, lastTerm };
      const messagesAfterAppend = [{ type: MessageType.VoteResponse, to: 2, term: 6 }];
      expect(holds(ElectionRestriction, { lastIndex: 10, termAt: () => 4 }, [request], { messagesAfterAppend })).toBe(
        valid,
      );
    },
  );

  it.each([
    [[2, 4], 5, true],
    [[4, 5], 5, false],
    [[2, 4], 4, false],
  ])('ElectedByQuorum: in joint 1,2,3 and 1,4,5, votes of %j in term %i elect a leader: %s', (ids, term, valid) => {
    const conf = { voters: [1, 4, 5].map((id) => ({ id })), outgoing: [1, 2, 3].map((id) => ({ id })) };
    const votes = ids.map((from) => ({ type: MessageType.VoteResponse, from, term }));
    expect(holds(ElectedByQuorum, { role: 'leader', conf }, votes, {})).toBe(valid);
  });

  it.each([
    [{ to: 2, term: 5 }, true],
    [{ to: 2, term: 4 }, false],
    [{ to: 3, term: 5 }, false],
  ])('HigherTermReported: %j is a valid reply to a heartbeat from 2 in term 4: %s', (result, is) => {
    const heartbeat = { type: MessageType.Heartbeat, from: 2, term: 4 };
    expect(holds(HigherTermReported, {}, [heartbeat], { messages: [result] })).toBe(is);
  });

  it.each([
    [7, true],
    [6, false],
  ])('OneChangeAtATime: after a change at 7, another is valid with %i applied: %s', (appliedIndex, valid) => {
    const log = [7, 8].map((index) => ({ index, kind: EntryKind.ConfChange }));
    const entriesFrom = (from: number) => log.filter(({ index }) => index >= from);
    expect(holds(OneChangeAtATime, { role: 'leader', appliedIndex, entriesFrom }, [], { entries: log.slice(1) })).toBe(
      valid,
    );
  });

  it.each([
    [{ type: MessageType.PreVoteResponse, reject: false }, true],
    [{ type: MessageType.Vote }, true],
    [{ type: MessageType.PreVoteResponse, reject: true }, false],
  ])('HigherTermAdopted: keeping the term after %j of term 6 is valid: %s', (message, valid) => {
    expect(holds(HigherTermAdopted, {}, [{ ...message, term: 6 }], {})).toBe(valid);
  });

  it.each([
    [9, 6, true],
    [10, 5, true],
    [10, 6, false],
  ])('PreVoteGranted: with 10 entries, rejecting a log of %i in term %i is valid: %s', (index, term, valid) => {
    const request = { type: MessageType.PreVote, from: 2, term, lastIndex: index, lastTerm: 4 };
    const messages = [{ type: MessageType.PreVoteResponse, to: 2, reject: true }];
    expect(holds(PreVoteGranted, { lastIndex: 10, termAt: () => 4 }, [request], { messages })).toBe(valid);
  });

  it('OneChangeAtATime: detects a change based on an old configuration', () => {
    const failed: string[] = [];
    const rule = new OneChangeAtATime((what) => failed.push(what));
    for (const seenAt of [null, 7, 4]) rule.onConfChange({ id: 1, confIndex: 7 } as RaftCore, seenAt);
    expect(failed).toEqual([expect.stringContaining('based on 4')]);
  });

  it.each([
    [{ term: 5, reject: false }, true],
    [{ term: 4, reject: true }, true],
    [{ term: 5, reject: true }, false],
  ])('RejectedCandidateRestarts: requesting votes again after %j is valid: %s', (result, valid) => {
    const requestsVotes = { messagesAfterAppend: [{ type: MessageType.Vote }] };
    const received = [{ type: MessageType.VoteResponse, from: 2, ...result }];
    expect(
      holdsOver(RejectedCandidateRestarts, { role: 'candidate' }, [
        [received, requestsVotes],
        [[], requestsVotes],
      ]),
    ).toBe(valid);
  });

  it.each([
    [9, 1_000, false, true],
    [8, 2, false, true],
    [8, 1_000, true, true],
    [8, 1_000, false, false],
  ])('AppendRetried: match %i of 9 after %i ticks, Append sent: %s, valid: %s', (match, sentTick, sent, valid) => {
    const progress = [{ id: 2, state: 'replicate', match, next: 10 }];
    const state = { role: 'leader', firstRetainedIndex: 1, lastIndex: 9, status: () => ({ progress }) };
    const append = { type: MessageType.Append, to: 2, term: 5 };
    const turns: Turn[] = [
      [[], { messages: [append, { type: MessageType.Heartbeat, to: 2, term: 5, sentTick }] }],
      [[{ type: MessageType.HeartbeatResponse, from: 2, term: 5 }], { messages: sent ? [append] : [] }],
    ];
    expect(holdsOver(AppendRetried, state, turns)).toBe(valid);
  });
});
