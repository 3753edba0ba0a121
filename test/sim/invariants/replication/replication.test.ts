/** Shows each replication invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import { EntryKind } from '../../../../src/raft/index.ts';
import type { ClusterState } from '../invariant.ts';
import { check, view } from '../stubs.ts';
import { BoundedQueues } from './bounded-queues.ts';
import { LeaderAppendOnly } from './leader-append-only.ts';
import { MatchIndexHeld } from './match-index-held.ts';
import { OwnTermCommits } from './own-term-commits.ts';

describe('OwnTermCommits', () => {
  it.each([
    [10, null],
    [9, expect.stringContaining('in term 3, and has committed up to entry 9 of term 2')],
  ])('checks a commit from 8 to %i when the term starts at 10', (commit, violation) => {
    const replica = { role: 'leader', term: 3, commit: 8, termAt: (at: number) => (at < 10 ? 2 : 3) };
    const invariant = new OwnTermCommits();
    expect(check(invariant, view(replica))).toBeNull();
    replica.commit = commit;
    expect(check(invariant, view(replica))).toEqual(violation);
  });
});

describe('LeaderAppendOnly', () => {
  const replica = { role: 'leader', term: 3, lastIndex: 10, terms: new Map([[10, 3]]) };
  const seen = view({
    get role() {
      return replica.role;
    },
    get term() {
      return replica.term;
    },
    get lastIndex() {
      return replica.lastIndex;
    },
    termAt: (at: number) => replica.terms.get(at) ?? null,
  });

  it('accepts appends on a leader and truncation on a follower', () => {
    const invariant = new LeaderAppendOnly();
    expect(check(invariant, seen)).toBeNull();
    replica.lastIndex = 12;
    replica.terms.set(12, 3);
    expect(check(invariant, seen)).toBeNull();
    Object.assign(replica, { role: 'follower', term: 4, lastIndex: 9 });
    expect(check(invariant, seen)).toBeNull();
  });

  it('detects a leader that removes or overwrites an entry', () => {
    Object.assign(replica, { role: 'leader', term: 5, lastIndex: 12 });
    const shorter = new LeaderAppendOnly();
    expect(check(shorter, seen)).toBeNull();
    replica.lastIndex = 11;
    expect(check(shorter, seen)).toMatch(/shrunk from 12 to 11/);
    replica.lastIndex = 12;
    const other = new LeaderAppendOnly();
    expect(check(other, seen)).toBeNull();
    replica.terms.set(12, 5);
    expect(check(other, seen)).toMatch(/entry 12 changed from term 3 to 5/);
  });
});

describe('MatchIndexHeld', () => {
  const follower = { role: 'follower', term: 4, failure: null, lastIndex: 9, leaderAgeMs: () => 20 };
  const progress = [{ id: 2, match: 12 }];
  const leader = {
    role: 'leader',
    term: 4,
    failure: null,
    commit: 12,
    status: () => ({ progress }),
    nodeOf: () => 'n2',
  };
  const cluster = (of: object, then: object): ClusterState => {
    const replicas = [view({ ...leader, ...of }), { ...view({ ...follower, ...then }), node: 'n2' }];
    return { nowMs: 0, replicas, changed: replicas };
  };
  const create = (isRolledBack: boolean, lost: boolean): MatchIndexHeld =>
    new MatchIndexHeld({ isRolledBack: () => isRolledBack, lost: () => lost });

  it('detects a match index beyond the log of the follower', () => {
    expect(create(false, false).check(cluster({}, {}))).toMatch(/has match 12 for s1 on n2, whose log ends at 9/);
    expect(create(false, false).check(cluster({}, { lastIndex: 12 }))).toBeNull();
    // Exempt: a follower in another term, one already marked damaged, and one with a corrupt disk.
    expect(create(false, false).check(cluster({}, { term: 5 }))).toBeNull();
    expect(create(false, false).check(cluster({}, { failure: 'the log lost entries' }))).toBeNull();
    expect(create(false, true).check(cluster({}, {}))).toBeNull();
  });

  it('gives a rolled-back follower a few heartbeats to notice', () => {
    const unaware = create(true, false);
    for (let i = 0; i < 50; i++) expect(unaware.check(cluster({ commit: 9 }, {}))).toBeNull();
    for (let i = 0; i < 50; i++) expect(unaware.check(cluster({}, { leaderAgeMs: () => 3_000 }))).toBeNull();
    const notified = create(true, false);
    const one = cluster({}, {});
    for (let i = 1; i < 8; i++) expect(notified.check(one)).toBeNull();
    expect(notified.check(one)).toMatch(/has match 12 for s1/);
  });
});

describe('BoundedQueues', () => {
  const limits = { maxInflightMessages: 3, maxInflightBytes: 500, maxUncommittedBytes: 1_000 };
  /** A leader whose entries count 100 bytes each: 68 of data plus overhead. */
  const leading = (commit: number, lastIndex: number, inflight: object = {}): object => ({
    id: 1,
    role: 'leader',
    term: 4,
    commit,
    lastIndex,
    entriesFrom: (from: number) =>
      Array.from({ length: Math.max(0, lastIndex - from + 1) }, (_, i) => ({
        index: from + i,
        kind: EntryKind.Command,
        data: Buffer.alloc(68),
      })),
    nodeOf: () => 'n2',
    status: () => ({
      uncommittedBytes: 100 * (lastIndex - commit),
      progress: [
        {
          id: 2,
          state: 'replicate',
          match: lastIndex,
          next: lastIndex + 1,
          inflightMessages: 0,
          inflightBytes: 0,
          ...inflight,
        },
      ],
    }),
  });
  it('detects a wrong uncommitted-bytes counter', () => {
    const truncated = { ...leading(20, 20), role: 'follower', status: () => ({ uncommittedBytes: 32, progress: [] }) };
    expect(check(new BoundedQueues(() => limits), truncated, 0)).toMatch(
      /counts 32 uncommitted bytes of s1, and has 0/,
    );
  });

  const check = (invariant: BoundedQueues, replica: object, nowMs: number): string | null => {
    const views = [view(replica)];
    return invariant.check({ nowMs, replicas: views, changed: views });
  };

  it('accepts full windows, exceeded by at most one entry', () => {
    const invariant = new BoundedQueues(() => limits);
    expect(
      check(invariant, leading(20, 20, { match: 14, next: 20, inflightMessages: 3, inflightBytes: 500 }), 0),
    ).toBeNull();
    expect(check(invariant, leading(20, 20, { match: 14, next: 21, inflightBytes: 600 }), 100)).toBeNull();
    expect(invariant.peaks).toMatchObject({ inflightMessages: 3, inflightBytes: 600 });
  });

  it('detects an overflowed window, even if its counter is wrong', () => {
    const messages = leading(20, 20, { inflightMessages: 4 });
    expect(check(new BoundedQueues(() => limits), messages, 0)).toMatch(/s1 and has 4 messages .* in flight to n2/);
    const bytes = leading(20, 20, { inflightBytes: 601 });
    expect(check(new BoundedQueues(() => limits), bytes, 0)).toMatch(/601 bytes/);
    const uncounted = leading(20, 20, { match: 13, next: 21 });
    expect(check(new BoundedQueues(() => limits), uncounted, 0)).toMatch(/700 bytes/);
  });

  it('detects proposals beyond the uncommitted limit, unless nothing was pending', () => {
    const invariant = new BoundedQueues(() => limits);
    const replica = leading(0, 0) as { lastIndex: number };
    const grow = (commit: number, to: number): string | null => {
      Object.assign(replica, leading(commit, to));
      return check(invariant, replica, 0);
    };
    expect(grow(0, 0)).toBeNull();
    expect(grow(0, 15)).toBeNull();
    expect(grow(15, 15)).toBeNull();
    expect(grow(15, 20)).toBeNull();
    expect(grow(15, 25)).toBeNull();
    expect(grow(15, 26)).toMatch(/uncommitted bytes grew from 1000 to 1100; the limit is 1000/);
  });
});
