import { describe, expect, it } from 'vitest';
import { EntryKind, type Message, MessageType, type RaftCore, type Ready } from '../../../src/raft/core/index.js';
import type { CoreListener } from './core-listener.js';
import { ElectedByQuorum } from './elected-by-quorum.js';
import { ElectionRestriction } from './election-restriction.js';
import { LaterTermsAreTold } from './later-terms-are-told.js';
import { OneChangeAtATime } from './one-change-at-a-time.js';

type Rule = new (failed: (what: string) => void) => CoreListener;

/** Replica 1, in term 5, hears these messages and then says that. */
function holds(Rule: Rule, state: object, heard: readonly object[], said: object): boolean {
  const failed: string[] = [];
  const rule = new Rule((what) => failed.push(what));
  const core = { id: 1, term: 5, ...state } as RaftCore;
  for (const message of heard) rule.heard?.(core, message as Message);
  rule.said(core, { messages: [], messagesAfterAppend: [], entries: [], ...said } as unknown as Ready);
  return failed.length === 0;
}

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
});
