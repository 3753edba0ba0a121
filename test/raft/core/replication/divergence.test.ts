/** A member that sees committed entries contradicted must stop before it acknowledges or overwrites anything. */

import { describe, expect, it } from 'vitest';
import {
  type Append,
  DivergedError,
  entryChecksum,
  index,
  isAcceptance,
  type Message,
  MessageType,
  RaftCore,
  term,
} from '../../../../src/raft/core/index.ts';
import { confOf } from '../random-cluster.ts';
import { entry, leader, message, options } from '../single-core.ts';

const LOG = [entry(1, 1), entry(2, 2), entry(3, 2, 'a'), entry(4, 2, 'b')];

/** Has applied `LOG`, which only its state remembers, and compacted it up to `base`. */
function follower(base: number): RaftCore {
  return new RaftCore(
    options({
      hardState: { term: term(2), vote: 0, commit: index(0) },
      compacted: LOG[base - 1] ?? { index: index(0), term: term(0) },
      entries: LOG.slice(base),
      applied: index(4),
    }),
  );
}

const append = (atTerm: number, previous: number, prevTerm: number, more: Partial<Append> = {}): Message =>
  message(MessageType.Append, 2, atTerm, { prevIndex: index(previous), prevTerm: term(prevTerm), ...more });

const snapshot = (at: number, ofTerm: number): Message =>
  message(MessageType.InstallSnapshot, 2, 3, {
    snapshot: { index: index(at), term: term(ofTerm), conf: confOf([1, 2, 3]) },
  });

function acknowledged(core: RaftCore, incoming: Message): number[] {
  core.step(incoming);
  const { messages, messagesAfterAppend } = core.ready();
  return [...messages, ...messagesAfterAppend].filter(isAcceptance).map((response) => response.matchIndex);
}

describe.each([0, 4])('a follower that has compacted %i of its 4 committed entries', (base) => {
  it.each([
    ['an Append after an earlier entry of a later term', append(3, 2, 3)],
    ['an Append after another entry at its commit index', append(3, 4, 3)],
    ['an Append after a later entry of an earlier term', append(3, 6, 1)],
    ['an empty Append from a new leader with a shorter log', append(3, 1, 1, { termStartIndex: index(2) })],
    ['an Append beyond its log from a leader that began too early', append(3, 9, 3, { termStartIndex: index(4) })],
    [
      'a heartbeat from a new leader with a shorter log',
      message(MessageType.Heartbeat, 2, 3, { commitBound: index(3) }),
    ],
    ['an earlier snapshot of a later term', snapshot(3, 3)],
    ['a later snapshot of an earlier term', snapshot(9, 1)],
  ])('stops on %s', (_, incoming) => {
    const core = follower(base);
    expect(() => core.step(incoming)).toThrow(DivergedError);
    expect([core.lastIndex, core.termAt(index(4))]).toEqual([4, 2]);
  });

  it('follows a new leader that has its entries', () => {
    const incoming = append(3, 4, 2, {
      termStartIndex: index(5),
      entries: [entry(5, 3)],
      prevChecksum: entryChecksum(LOG[3]!),
    });
    expect(acknowledged(follower(base), incoming)).toEqual([5]);
  });

  it('acknowledges a delayed Append only as far as it was compared or is compacted', () => {
    const incoming = append(2, 1, 1, { termStartIndex: index(2), entries: LOG.slice(1, 3) });
    expect(acknowledged(follower(base), incoming)).toEqual([Math.max(3, base)]);
  });

  it('acknowledges its commit index to a leader of the same term whose log may be shorter', () => {
    expect(acknowledged(follower(base), append(2, 2, 2, { termStartIndex: index(2), reachesLogEnd: true }))).toEqual([
      4,
    ]);
  });
});

describe('a follower with uncompacted entries', () => {
  it.each([
    ['an entry of another term', append(3, 1, 1, { entries: [entry(2, 3)] })],
    ['other contents in the same term', append(2, 2, 2, { entries: [entry(3, 2, 'x')] })],
    ['a previous entry with other contents', append(3, 4, 2, { prevChecksum: entryChecksum(entry(4, 2, 'x')) })],
  ])('stops on %s', (_, incoming) => {
    expect(() => follower(0).step(incoming)).toThrow(DivergedError);
  });

  it('follows a deposed leader after a pre-vote request has named an entry that was committed later', () => {
    const hardState = { term: term(3), vote: 0, commit: index(1) };
    const core = new RaftCore(options({ hardState, entries: LOG.slice(0, 2) }));
    core.step(message(MessageType.PreVote, 3, 5, { commit: index(2), commitTerm: term(2) }));
    core.step(append(3, 1, 1, { termStartIndex: index(2), entries: [entry(2, 3)] }));
    expect(core.termAt(index(2))).toBe(3);
  });
});

it('stops a leader that gets an acknowledgement beyond its log', () => {
  const acknowledgement = message(MessageType.AppendResponse, 2, 1, { matchIndex: index(2) });
  expect(() => leader().step(acknowledgement)).toThrow(DivergedError);
});
