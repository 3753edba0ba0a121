import { describe, expect, it } from 'vitest';
import { EntryKind, type Message, MessageType, type RaftCore, type Ready } from '../../../src/raft/core/index.js';
import type { CoreListener } from './core-listener.js';
import { ElectedByQuorum } from './election/elected-by-quorum.js';
import { ElectionRestriction } from './election/election-restriction.js';
import { LaterTermsAreLearned } from './election/higher-term-adopted.js';
import { LaterTermsAreTold } from './election/higher-term-reported.js';
import { WorthyAreNotRefused } from './election/pre-vote-granted.js';
import { RefusedCandidates } from './election/rejected-candidate-restarts.js';
import { OneChangeAtATime } from './membership/one-change-at-a-time.js';
import { LaggardsAreAsked } from './replication/append-retried.js';

type Rule = new (failed: (what: string) => void) => CoreListener;

/** What it hears, and then says. */
type Turn = readonly [heard: readonly object[], said: object];

/** Of replica 1, in term 5. */
function holdsOver(Rule: Rule, state: object, turns: readonly Turn[]): boolean {
  const failed: string[] = [];
  const rule = new Rule((what) => failed.push(what));
  const core = { id: 1, term: 5, ...state } as RaftCore;
  for (const [heard, said] of turns) {
    for (const message of heard) rule.heard?.(core, message as Message);
    rule.said(core, { messages: [], messagesAfterAppend: [], entries: [], ...said } as unknown as Ready);
  }
  return failed.length === 0;
}

const holds = (Rule: Rule, state: object, ...turn: Turn): boolean => holdsOver(Rule, state, [turn]);

describe('rules that a core is held to', () => {
  it.each([
    [10, 4, true],
    [2, 5, true],
    [9, 4, false],
    [99, 3, false],
  ])('F2: with entry 10 of term 4 it may vote for one with entry %i of term %i: %s', (index, logTerm, may) => {
    const request = { type: MessageType.Vote, from: 2, term: 6, index, logTerm };
    const messagesAfterAppend = [{ type: MessageType.VoteResponse, to: 2, term: 6 }];
    expect(holds(ElectionRestriction, { lastIndex: 10, termAt: () => 4 }, [request], { messagesAfterAppend })).toBe(
      may,
    );
  });

  it.each([
    [[2, 4], 5, true],
    [[4, 5], 5, false],
    [[2, 4], 4, false],
  ])('F21: between 1 2 3 and 1 4 5 the votes of %j in term %i make it leader: %s', (ids, term, may) => {
    const conf = { voters: [1, 4, 5].map((id) => ({ id })), outgoing: [1, 2, 3].map((id) => ({ id })) };
    const votes = ids.map((from) => ({ type: MessageType.VoteResponse, from, term }));
    expect(holds(ElectedByQuorum, { role: 'leader', conf }, votes, {})).toBe(may);
  });

  it.each([
    [{ to: 2, term: 5 }, true],
    [{ to: 2, term: 4 }, false],
    [{ to: 3, term: 5 }, false],
  ])('F17: to a heartbeat of 2 in term 4, %j is an answer: %s', (answer, is) => {
    const heartbeat = { type: MessageType.Heartbeat, from: 2, term: 4 };
    expect(holds(LaterTermsAreTold, {}, [heartbeat], { messages: [answer] })).toBe(is);
  });

  it.each([
    [7, true],
    [6, false],
  ])('F21: after a change at 7, and with %i applied, it may append another: %s', (appliedIndex, may) => {
    const log = [7, 8].map((index) => ({ index, kind: EntryKind.ConfChange }));
    const entriesFrom = (from: number) => log.filter(({ index }) => index >= from);
    expect(holds(OneChangeAtATime, { role: 'leader', appliedIndex, entriesFrom }, [], { entries: log.slice(1) })).toBe(
      may,
    );
  });

  it.each([
    [{ type: MessageType.PreVoteResponse, reject: false }, true],
    [{ type: MessageType.Vote }, true],
    [{ type: MessageType.PreVoteResponse, reject: true }, false],
  ])('after %j of term 6 it may stay in its own: %s', (message, may) => {
    expect(holds(LaterTermsAreLearned, {}, [{ ...message, term: 6 }], {})).toBe(may);
  });

  it.each([
    [9, 6, true],
    [10, 5, true],
    [10, 6, false],
  ])('with 10 entries it may refuse one with %i who asks about term %i: %s', (index, term, may) => {
    const request = { type: MessageType.PreVote, from: 2, term, index, logTerm: 4 };
    const messages = [{ type: MessageType.PreVoteResponse, to: 2, reject: true }];
    expect(holds(WorthyAreNotRefused, { lastIndex: 10, termAt: () => 4 }, [request], { messages })).toBe(may);
  });

  it('takes no change that was meant for other members', () => {
    const failed: string[] = [];
    const rule = new OneChangeAtATime((what) => failed.push(what));
    for (const seenAt of [null, 7, 4]) rule.tookChange({ id: 1, confIndex: 7 } as RaftCore, seenAt);
    expect(failed).toEqual([expect.stringContaining('meant for those of 4')]);
  });

  it.each([
    [{ term: 5, reject: false }, true],
    [{ term: 4, reject: true }, true],
    [{ term: 5, reject: true }, false],
  ])('after the answer %j it may ask for votes again: %s', (answer, may) => {
    const asks = { messagesAfterAppend: [{ type: MessageType.Vote }] };
    const heard = [{ type: MessageType.VoteResponse, from: 2, ...answer }];
    expect(
      holdsOver(RefusedCandidates, { role: 'candidate' }, [
        [heard, asks],
        [[], asks],
      ]),
    ).toBe(may);
  });

  it.each([
    [9, 1_000, false, true],
    [8, 2, false, true],
    [8, 1_000, true, true],
    [8, 1_000, false, false],
  ])(
    'one who has %i of 9 entries answers after %i ticks, and is sent an Append: %s. That will do: %s',
    (match, logTerm, sent, may) => {
      const progress = [{ id: 2, state: 'replicate', match, next: 10 }];
      const state = { role: 'leader', firstIndex: 1, lastIndex: 9, status: () => ({ progress }) };
      const append = { type: MessageType.Append, to: 2, term: 5 };
      const turns: Turn[] = [
        [[], { messages: [append, { type: MessageType.Heartbeat, to: 2, term: 5, logTerm }] }],
        [[{ type: MessageType.HeartbeatResponse, from: 2, term: 5 }], { messages: sent ? [append] : [] }],
      ];
      expect(holdsOver(LaggardsAreAsked, state, turns)).toBe(may);
    },
  );
});
