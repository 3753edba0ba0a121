/** Unit tests for the API that `RaftCore` offers its driver. */

import { describe, expect, it } from 'vitest';
import {
  type Append,
  type CoreOptions,
  EntryKind,
  encodeConfChange,
  index,
  MessageType,
  RaftCore,
  term,
} from '../../../src/raft/core/index.ts';
import { confOf } from './random-cluster.ts';
import { entry, leader, message, options } from './single-core.ts';

describe('Ready', () => {
  it('persists term and vote before granting a vote', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Vote, 2, 5));
    const ready = core.ready();
    expect(ready.hardState).toEqual({ term: 5, vote: 2, commit: 0 });
    expect(ready.seq).toBe(1);
    expect(ready.messages).toEqual([]);
    expect(ready.messagesAfterAppend).toMatchObject([
      { type: MessageType.VoteResponse, to: 2, term: 5, reject: false },
    ]);
    expect(core.hasReady()).toBe(false);
  });

  it('holds a repeated vote until the first is durable, without a new write', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Vote, 2, 5));
    const { seq } = core.ready();
    core.step(message(MessageType.Vote, 2, 5));
    const again = core.ready();
    expect([again.seq, again.messages, again.messagesAfterAppend]).toEqual([0, [], []]);
    core.step(message(MessageType.Vote, 2, 5));
    expect(core.ready().seq).toBe(0);
    core.persisted(seq);
    expect(core.ready().messages.map((m) => m.type)).toEqual([MessageType.VoteResponse]);
    expect(() => core.persisted(seq + 1)).toThrow('write 2 acknowledged, but only 1 handed out');
    // With no write in flight, it is sent immediately.
    core.step(message(MessageType.Vote, 2, 5));
    expect(core.ready().messages.map((m) => m.type)).toEqual([MessageType.VoteResponse]);
  });

  it('coalesces responses while a write is blocked', () => {
    const core = new RaftCore(options());
    const append = (previous: number, count: number) =>
      message(MessageType.Append, 2, 1, {
        prevIndex: index(previous),
        prevTerm: term(previous === 0 ? 0 : 1),
        entries: Array.from({ length: count }, (_, i) => entry(previous + 1 + i, 1)),
      });
    core.step(append(0, 3));
    const { seq } = core.ready();
    for (let i = 0; i < 1_000; i++) {
      core.step(append(i % 4, 0));
      core.ready();
    }
    core.persisted(seq);
    expect(core.ready().messages).toMatchObject([{ type: MessageType.AppendResponse, matchIndex: 3 }]);
  });

  it('never grants two votes in a term', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Vote, 2, 5));
    core.step(message(MessageType.Vote, 3, 5));
    const ready = core.ready();
    expect(ready.messages).toMatchObject([{ to: 3, reject: true }]);
    expect(ready.messagesAfterAppend).toMatchObject([{ to: 2, reject: false }]);
  });

  it('has a sequence number only if there is something to persist', () => {
    const core = leader();
    core.tick();
    expect(core.ready().seq).toBe(0);
    core.propose([Buffer.from('a')]);
    const first = core.ready().seq;
    core.propose([Buffer.from('b')]);
    expect(core.ready().seq).toBe(first + 1);
    core.persisted(first + 1);
    expect(core.stableIndex).toBe(3);
  });

  it('counts the leader towards the quorum only once its log is durable', () => {
    const core = leader({ conf: confOf([1, 2]) });
    core.propose([Buffer.from('a')]);
    const { seq } = core.ready();
    core.step(message(MessageType.AppendResponse, 2, 1, { matchIndex: index(2) }));
    expect(core.commit).toBe(1);
    core.persisted(seq);
    expect(core.commit).toBe(2);
  });

  it('returns entries to apply once, when committed and locally durable', () => {
    const core = leader();
    core.propose([Buffer.from('a')]);
    const { seq } = core.ready();
    core.step(message(MessageType.AppendResponse, 2, 1, { matchIndex: index(2) }));
    core.step(message(MessageType.AppendResponse, 3, 1, { matchIndex: index(2) }));
    expect(core.commit).toBe(2);
    expect(core.ready().committed).toEqual([]);
    core.persisted(seq);
    expect(core.ready().committed.map((e) => e.index)).toEqual([2]);
    expect(core.ready().committed).toEqual([]);
  });

  it('does not write the commit index alone', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Append, 2, 1, { entries: [entry(1, 1)] }));
    core.persisted(core.ready().seq);
    core.step(message(MessageType.Heartbeat, 2, 1, { commit: index(1) }));
    const ready = core.ready();
    expect([ready.seq, ready.hardState]).toEqual([0, null]);
    expect(ready.committed.map((e) => e.index)).toEqual([1]);
  });

  it('coalesces consecutive acceptances', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Append, 2, 1, { entries: [entry(1, 1)] }));
    core.step(message(MessageType.Append, 2, 1, { prevIndex: index(1), prevTerm: term(1), entries: [entry(2, 1)] }));
    // A duplicate with a lower index.
    core.step(message(MessageType.Append, 2, 1, { entries: [entry(1, 1)] }));
    const { messagesAfterAppend } = core.ready();
    expect(messagesAfterAppend.at(0)).toMatchObject({ type: MessageType.AppendResponse, matchIndex: 2 });
  });

  it('does not mutate arrays it has returned', () => {
    const core = leader();
    core.propose([Buffer.from('a')]);
    const ready = core.ready();
    const copy = structuredClone({ ...ready, entries: ready.entries.map((e) => e.index) });
    core.propose([Buffer.from('b'), Buffer.from('c')]);
    core.tick();
    core.ready();
    expect({ ...ready, entries: ready.entries.map((e) => e.index) }).toMatchObject({
      seq: copy.seq,
      entries: copy.entries,
    });
    expect(ready.messages.map((m) => m.type === MessageType.Append && m.entries.length)).toEqual([1, 1]);
  });
});

describe('a snapshot', () => {
  it('invalidates log writes in flight', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Append, 2, 1, { entries: [entry(1, 1), entry(2, 1), entry(3, 1)] }));
    const old = core.ready();
    const meta = { index: index(2), term: term(2), conf: confOf([1, 2, 3]) };
    core.step(message(MessageType.InstallSnapshot, 3, 2, { snapshot: meta }));
    const entries = [entry(3, 2)];
    core.step(message(MessageType.Append, 3, 2, { prevIndex: index(2), prevTerm: term(2), entries, commit: index(3) }));
    const fresh = core.ready();
    expect([fresh.snapshot, fresh.entries.map((e) => e.index), fresh.hardState?.commit]).toEqual([meta, [3], 3]);
    // The old write reached index 3 of the discarded log.
    core.persisted(old.seq);
    expect([core.stableIndex, core.ready().committed]).toEqual([0, []]);
    core.persisted(fresh.seq);
    expect([core.stableIndex, core.appliedIndex]).toEqual([3, 2]);
    expect(core.ready().committed.map((e) => e.index)).toEqual([3]);
  });
});

describe('heartbeats', () => {
  it('are sent every heartbeatTicks', () => {
    const core = leader({ heartbeatTicks: 3 });
    const sent = Array.from({ length: 7 }, () => {
      core.tick();
      return core.ready().messages.filter(({ type }) => type === MessageType.Heartbeat).length;
    });
    expect(sent).toEqual([0, 0, 2, 0, 0, 2, 0]);
  });

  it('realign to a forced beat', () => {
    const core = leader({ heartbeatTicks: 3 });
    const sent = [false, true, false, false, true, false, false, false].map((beat) => {
      core.tick(beat);
      return core.ready().messages.filter(({ type }) => type === MessageType.Heartbeat).length;
    });
    expect(sent).toEqual([0, 2, 0, 0, 2, 0, 0, 2]);
  });
});

describe('proposals', () => {
  it('are accepted up to exactly maxUncommittedBytes', () => {
    const core = leader({ maxUncommittedBytes: 300 });
    core.propose([Buffer.alloc(100)]);
    const freeBytes = 300 - core.uncommittedBytes - (core.uncommittedBytes - 100);
    expect(core.propose([Buffer.alloc(freeBytes + 1)])).toEqual({ ok: false, reason: 'too_many_uncommitted' });
    expect(core.propose([Buffer.alloc(freeBytes)]).ok).toBe(true);
    expect(core.uncommittedBytes).toBe(300);
  });

  it('are accepted or rejected as a whole batch', () => {
    const core = leader({ maxUncommittedBytes: 300 });
    expect(core.propose([Buffer.alloc(200)])).toEqual({ ok: true, first: 2, term: 1 });
    expect(core.propose([Buffer.alloc(1), Buffer.alloc(100)])).toEqual({ ok: false, reason: 'too_many_uncommitted' });
    expect(core.lastIndex).toBe(2);
    expect(core.uncommittedBytes).toBeGreaterThanOrEqual(200);
    core.persisted(core.ready().seq);
    core.step(message(MessageType.AppendResponse, 2, 1, { matchIndex: index(2) }));
    expect(core.uncommittedBytes).toBe(0);
    // An oversized proposal is accepted when there is no backlog.
    expect(core.propose([Buffer.alloc(1_000)]).ok).toBe(true);
  });

  it('are rejected on a follower', () => {
    expect(new RaftCore(options()).propose([Buffer.from('a')])).toEqual({ ok: false, reason: 'not_leader' });
  });
});

describe('applied', () => {
  it('throws for an entry that no Ready returned', () => {
    const core = leader();
    core.propose([Buffer.from('a')]);
    expect(() => core.applied(index(2))).toThrow('applied 2, but handed out only up to 1');
    expect(core.appliedIndex).toBe(1);
  });

  it('throws for an invalid membership change', () => {
    const data = encodeConfChange({ steps: [{ op: 'remove', id: 9 }], transition: 'auto' });
    const entries = [entry(1, 1), { ...entry(2, 1), kind: EntryKind.ConfChange, data }];
    const core = new RaftCore(options({ entries, hardState: { term: term(1), vote: 1, commit: index(2) } }));
    expect(core.ready().committed.map((e) => e.index)).toEqual([1, 2]);
    expect(() => core.applied(index(2))).toThrow('the membership change at 2 cannot be applied');
  });
});

describe('status', () => {
  it('reports id, log size and transfer target', () => {
    const core = leader();
    const before = core.logBytes;
    core.propose([Buffer.alloc(100)]);
    expect([core.id, core.logBytes - before >= 100]).toEqual([1, true]);
    expect(core.status().transferTo).toBe(0);
    core.transferLeader(2);
    expect(core.status().transferTo).toBe(2);
  });

  it('returns only entries that are in memory', () => {
    const core = leader();
    core.propose([Buffer.from('a'), Buffer.from('b')]);
    core.compact(index(1));
    const indexes = (from: number) => core.entriesFrom(index(from), 1_000_000).map((e) => e.index);
    expect([indexes(1), indexes(2), indexes(3), indexes(4), indexes(5)]).toEqual([[], [2, 3], [3], [], []]);
  });

  it('reports the progress of all members after an election', () => {
    const core = new RaftCore(options());
    expect(core.status().progress).toEqual([]);
    core.campaign();
    core.ready();
    core.step(message(MessageType.PreVoteResponse, 2, 1));
    core.persisted(core.ready().seq);
    core.step(message(MessageType.VoteResponse, 2, 1));
    expect(core.status().progress.map((p) => [p.id, p.match, p.next, p.state, p.recentActive])).toEqual([
      [1, 0, 2, 'replicate', true],
      [2, 0, 1, 'probe', false],
      [3, 0, 1, 'probe', false],
    ]);
  });

  it('reports hasCommittedInTerm only on a leader', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Append, 2, 1, { entries: [entry(1, 1)], commit: index(1) }));
    expect([core.commit, core.hasCommittedInTerm()]).toEqual([1, false]);
    expect(leader().hasCommittedInTerm()).toBe(true);
  });
});

describe('a ReadIndex round', () => {
  it('counts only responses to its own heartbeats', () => {
    const core = leader({ conf: confOf([1, 2, 3, 4, 5]) });
    const answers = (from: number, round: number): void =>
      core.step(message(MessageType.HeartbeatResponse, from, 1, { readRound: round }));
    core.readIndex(7);
    core.ready();
    answers(2, 1);
    answers(2, 0);
    answers(3, 0);
    expect(core.ready().reads).toEqual([]);
    answers(3, 1);
    expect(core.ready().reads).toEqual([{ context: 7, index: 1 }]);
    core.readIndex(8);
    core.ready();
    answers(2, 2);
    answers(2, 1);
    answers(3, 1);
    expect(core.ready().reads).toEqual([]);
    answers(3, 2);
    expect(core.ready().reads).toEqual([{ context: 8, index: 1 }]);
  });
});

describe('pending reads', () => {
  const MAX_PENDING = 65_536;
  const requestReads = (core: RaftCore, count: number): boolean[] =>
    Array.from({ length: count }, (_, context) => core.readIndex(context));

  it('are bounded on the leader', () => {
    const core = leader({ conf: confOf([1, 2, 3, 4, 5]) });
    expect(requestReads(core, MAX_PENDING - 1)).not.toContain(false);
    core.step(message(MessageType.ReadIndex, 2, 1, { requestId: 7 }));
    core.step(message(MessageType.ReadIndex, 3, 1, { requestId: 8 }));
    expect(core.readIndex(9)).toBe(false);
    const { messages } = core.ready();
    const answers = messages.filter(({ type }) => type === MessageType.ReadIndexResponse);
    expect(answers).toMatchObject([{ to: 3, requestId: 8, readIndex: null }]);
    // Starting a round emptied the queue.
    expect(core.readIndex(9)).toBe(true);
  });

  it('are bounded on a follower', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Heartbeat, 2, 1));
    expect(requestReads(core, MAX_PENDING)).not.toContain(false);
    expect(core.readIndex(9)).toBe(false);
    core.ready();
    expect(core.readIndex(9)).toBe(true);
  });
});

describe('invalid messages', () => {
  it('drops entries with gaps or with decreasing or future terms', () => {
    const core = new RaftCore(options());
    const bad: Partial<Append>[] = [
      { entries: [entry(2, 1)] },
      { entries: [entry(1, 1), entry(3, 1)] },
      { entries: [entry(1, 2)] },
      { entries: [entry(1, 1), entry(2, 0)] },
    ];
    for (const more of bad) core.step(message(MessageType.Append, 2, 1, more));
    expect([core.lastIndex, core.commit]).toEqual([0, 0]);
  });

  it('drops an acknowledgement from a non-member', () => {
    const core = leader();
    core.step(message(MessageType.AppendResponse, 9, 1, { matchIndex: index(99) }));
    expect([core.commit, core.status().progress.map((p) => p.match)]).toEqual([1, [1, 1, 1]]);
  });

  it('drops messages with a wrong sender or recipient', () => {
    const core = leader();
    core.step({ ...message(MessageType.Heartbeat, 2, 9), to: 7 });
    core.step(message(MessageType.Heartbeat, 1, 9));
    core.step(message(MessageType.Heartbeat, 0, 9));
    expect([core.role, core.term]).toEqual(['leader', 1]);
  });

  it('throws if a heartbeat commits past the end of the log', () => {
    const core = new RaftCore(options());
    core.step(message(MessageType.Append, 2, 1, { entries: [entry(1, 1), entry(2, 1)], commit: index(2) }));
    expect(() => core.step(message(MessageType.Heartbeat, 2, 1, { commit: index(7) }))).toThrow('the log lost entries');
    expect([core.lastIndex, core.commit]).toEqual([2, 2]);
  });

  it('throws if a heartbeat commits an entry whose term differs locally', () => {
    const entries = [entry(1, 1), entry(2, 1)];
    const core = new RaftCore(options({ entries, hardState: { term: term(1), vote: 0, commit: index(1) } }));
    const heartbeat = { commit: index(2), isCommitInTerm: true };
    expect(() => core.step(message(MessageType.Heartbeat, 2, 2, heartbeat))).toThrow(
      'entry 2 of term 2 is committed, here it is of term 1: the log lost entries',
    );
    expect(core.commit).toBe(1);
    // An entry of an earlier term cannot be verified until the next Append.
    core.step(message(MessageType.Heartbeat, 2, 2, { commit: index(2) }));
    expect(core.commit).toBe(1);
    core.step(message(MessageType.Append, 2, 2, { prevIndex: index(2), prevTerm: term(1), commit: index(2) }));
    expect(core.commit).toBe(2);
  });

  it('throws on two leaders in a term', () => {
    const core = leader();
    expect(() => core.step(message(MessageType.Heartbeat, 2, 1))).toThrow('both 1 and 2 are leaders in term 1');
  });
});

describe('the commit index at a follower', () => {
  it('is capped at the last entry known to match', () => {
    const entries = [entry(1, 1), entry(2, 1), entry(3, 1)];
    const core = new RaftCore(options({ entries, hardState: { term: term(1), vote: 0, commit: index(0) } }));
    // The leader of term 2 has another entry at 3; this Append only shows that entry 1 matches.
    core.step(message(MessageType.Append, 2, 2, { prevIndex: index(1), prevTerm: term(1), commit: index(3) }));
    expect(core.commit).toBe(1);
    core.step(
      message(MessageType.Append, 2, 2, {
        prevIndex: index(2),
        prevTerm: term(1),
        entries: [entry(3, 2)],
        commit: index(9),
      }),
    );
    expect([core.commit, core.termAt(index(3))]).toEqual([3, 2]);
  });
});

describe('startup', () => {
  it('throws on inconsistent recovered state', () => {
    const hardState = { term: term(1), vote: 0, commit: index(0) };
    const start = (more: Partial<CoreOptions>) => () => new RaftCore(options({ hardState, ...more }));
    expect(start({ applied: index(1) })).toThrow('applied up to 1, but the log ends at 0');
    expect(start({ hardState: { ...hardState, commit: index(1) } })).toThrow('the log lost entries');
    expect(start({ entries: [entry(2, 1)] })).toThrow('entry 2 after 0');
    expect(start({ entries: [entry(1, 2)] })).toThrow('only term 1 was recorded');
    const later = { ...hardState, term: term(2) };
    expect(start({ hardState: later, entries: [entry(1, 2), entry(2, 1)] })).toThrow('entry 2 after 1');
    expect(start({ compacted: { index: index(3), term: term(1) } })).toThrow('the log starts after 3');
  });

  it('throws on invalid options', () => {
    expect(() => new RaftCore(options({ heartbeatTicks: 10 }))).toThrow('electionTicks must be above heartbeatTicks');
    const sizes = [
      'id',
      'heartbeatTicks',
      'electionTicks',
      'maxInflightMessages',
      'maxInflightBytes',
      'maxMessageBytes',
      'maxUncommittedBytes',
    ] as const;
    for (const name of sizes) {
      for (const value of [0, 1.5, -1, Number.NaN]) {
        expect(() => new RaftCore(options({ [name]: value }))).toThrow(`${name} must be a positive integer`);
      }
    }
    expect(new RaftCore(options({ heartbeatTicks: 1, electionTicks: 2 })).role).toBe('follower');
  });

  it('finds membership changes that are not applied yet', () => {
    const data = encodeConfChange({
      steps: [{ op: 'add_learner', member: { id: 2, node: 'n2' } }],
      transition: 'auto',
    });
    const entries = [entry(1, 1), { ...entry(2, 1), kind: EntryKind.ConfChange, data }];
    const hardState = { term: term(1), vote: 1, commit: index(2) };
    const core = new RaftCore(options({ conf: confOf([1]), entries, hardState, applied: index(1) }));
    core.campaign();
    // A committed but unapplied change blocks campaigning.
    expect(core.role).toBe('follower');
    expect(core.ready().committed.map((e) => e.index)).toEqual([2]);
    core.applied(index(2));
    expect(core.conf).toEqual(confOf([1], [2]));
    // The blocked campaign is not resumed.
    expect(core.role).toBe('follower');
    core.campaign();
    expect(core.role).toBe('candidate');
  });
});
