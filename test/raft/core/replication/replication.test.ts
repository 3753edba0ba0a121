/** Unit tests for a leader's handling of follower responses, especially delayed ones. */
import { describe, expect, it } from 'vitest';
import { index, type Message, MessageType, RaftCore, term } from '../../../../src/raft/core/index.ts';
import { confOf } from '../random-cluster.ts';
import { entry, leader, message, options } from '../single-core.ts';

const accepts = (from: number, upTo: number, atTerm = 1): Message =>
  message(MessageType.AppendResponse, from, atTerm, { matchIndex: index(upTo) });
const rejects = (from: number, at: number, hint: number, atTerm = 1): Message =>
  message(MessageType.AppendResponse, from, atTerm, {
    prevIndex: index(at),
    hintTerm: term(1),
    reject: true,
    hintIndex: index(hint),
  });

const progressOf = (core: RaftCore, id: number): string => {
  const { match, next, state } = core.status().progress.find((p) => p.id === id)!;
  return `${state} ${match} ${next}`;
};

/** A leader of term 2, compacted up to index 5. Replica 2 is up to date; 3 has not responded. */
function compactedLeader(): RaftCore {
  const hardState = { term: term(1), vote: 0, commit: index(5) };
  const core = new RaftCore(options({ hardState, compacted: { index: index(5), term: term(1) }, applied: index(5) }));
  core.campaign();
  core.ready();
  core.step(message(MessageType.PreVoteResponse, 2, 2));
  core.persisted(core.ready().seq);
  core.step(message(MessageType.VoteResponse, 2, 2));
  core.persisted(core.ready().seq);
  core.step(accepts(2, 6, 2));
  core.ready();
  expect([core.role, core.commit, progressOf(core, 3)]).toEqual(['leader', 6, 'probe 0 6']);
  return core;
}

describe('an acknowledgement', () => {
  it('is ignored if a later one has arrived', () => {
    const core = leader();
    core.propose([Buffer.from('a'), Buffer.from('b')]);
    core.persisted(core.ready().seq);
    core.step(accepts(3, 3));
    core.step(accepts(3, 2));
    expect(progressOf(core, 3)).toBe('replicate 3 4');
    // It does not end probing either.
    core.reportUnreachable(3);
    core.step(accepts(3, 2));
    expect(progressOf(core, 3)).toBe('probe 3 4');
    core.step(accepts(3, 3));
    expect(progressOf(core, 3)).toBe('replicate 3 4');
  });
});

describe('a rejection', () => {
  it('is ignored for an acknowledged index', () => {
    const core = leader();
    core.step(rejects(3, 1, 0));
    expect(progressOf(core, 3)).toBe('replicate 1 2');
    core.step(rejects(3, 2, 1));
    expect(progressOf(core, 3)).toBe('probe 1 2');
    // `match` never decreases.
    core.step(rejects(3, 1, 0));
    expect(progressOf(core, 3)).toBe('probe 1 2');
  });

  it('is ignored unless it is for the latest probe', () => {
    const core = compactedLeader();
    core.step(rejects(3, 9, 2, 2));
    expect(progressOf(core, 3)).toBe('probe 0 6');
    core.step(rejects(3, 5, 2, 2));
    expect(progressOf(core, 3)).toBe('probe 0 3');
  });

  it('of acknowledged entries causes one probe per heartbeat', () => {
    const core = leader();
    const appendsTo3 = (): number =>
      core.ready().messages.filter((m) => m.type === MessageType.Append && m.to === 3).length;
    core.reportUnreachable(3);
    expect([progressOf(core, 3), appendsTo3()]).toEqual(['probe 1 2', 1]);
    for (let beat = 0; beat < 3; beat++) {
      for (let i = 0; i < 3; i++) {
        core.step(rejects(3, 1, 0));
        expect([progressOf(core, 3), appendsTo3()]).toEqual(['probe 1 2', 0]);
      }
      core.tick();
      core.step(message(MessageType.HeartbeatResponse, 3, 1));
      expect(appendsTo3()).toBe(1);
    }
  });

  it('of a probe at index 0 triggers a snapshot', () => {
    const following = leader();
    following.step(rejects(3, 0, 0));
    expect(progressOf(following, 3)).toBe('replicate 1 2');
    const probing = compactedLeader();
    probing.step(rejects(3, 0, 0, 2));
    expect(progressOf(probing, 3)).toBe('probe 0 6');
    const entries = [1, 2, 3].map((i) => entry(i, 1));
    const core = new RaftCore(options({ entries, hardState: { term: term(1), vote: 0, commit: index(0) } }));
    core.campaign();
    core.ready();
    core.step(message(MessageType.PreVoteResponse, 2, 2));
    core.persisted(core.ready().seq);
    core.step(message(MessageType.VoteResponse, 2, 2));
    core.ready();
    const empty = message(MessageType.AppendResponse, 3, 2, { prevIndex: index(3), reject: true });
    core.step(empty);
    core.step(empty);
    expect(progressOf(core, 3)).toBe('probe 0 1');
    core.ready();
    core.step(message(MessageType.AppendResponse, 3, 2, { reject: true }));
    expect(core.ready().snapshotsTo).toEqual([3]);
  });

  it('is ignored while a snapshot is in flight', () => {
    const core = compactedLeader();
    core.step(rejects(3, 5, 2, 2));
    expect(core.ready().snapshotsTo).toEqual([3]);
    core.step(rejects(3, 2, 1, 2));
    expect(progressOf(core, 3)).toBe('snapshot 0 3');
    expect(core.ready().messages).toEqual([]);
  });
});

describe('an outgoing snapshot', () => {
  const streaming = (): RaftCore => {
    const core = compactedLeader();
    core.step(rejects(3, 5, 2, 2));
    expect(core.ready().snapshotsTo).toEqual([3]);
    return core;
  };
  const heartbeatRound = (core: RaftCore): void => {
    core.tick();
    core.step(message(MessageType.HeartbeatResponse, 3, 2));
  };

  it('is followed by entries after the next heartbeat response', () => {
    const core = streaming();
    core.reportSnapshot(3, true, index(5));
    expect(progressOf(core, 3)).toBe('probe 0 6');
    expect(core.ready().messages).toEqual([]);
    heartbeatRound(core);
    const { messages } = core.ready();
    expect(messages.filter((m) => m.type === MessageType.Append)).toMatchObject([{ to: 3, prevIndex: 5 }]);
  });

  it('is retried after a failure once the follower has rejected another probe', () => {
    const core = streaming();
    core.reportSnapshot(3, false, index(5));
    expect(core.ready().snapshotsTo).toEqual([]);
    heartbeatRound(core);
    expect(core.ready().messages).toContainEqual(
      expect.objectContaining({ type: MessageType.Append, to: 3, prevIndex: 5 }),
    );
    core.step(rejects(3, 5, 2, 2));
    expect(core.ready().snapshotsTo).toEqual([3]);
  });

  it('ends when the follower acknowledges the compaction point', () => {
    const core = streaming();
    core.step(accepts(3, 4, 2));
    expect(progressOf(core, 3)).toBe('snapshot 4 5');
    core.step(accepts(3, 5, 2));
    expect(progressOf(core, 3)).toBe('replicate 5 6');
  });

  it('is requested only for an active follower', () => {
    const core = leader();
    core.propose([Buffer.from('a')]);
    core.persisted(core.ready().seq);
    core.step(accepts(2, 2));
    core.ready();
    core.applied(index(2));
    core.compact(index(2));
    for (let i = 0; i < 10; i++) {
      core.tick();
      core.step(message(MessageType.HeartbeatResponse, 2, 1));
    }
    core.reportUnreachable(3);
    expect(core.ready().snapshotsTo).toEqual([]);
    core.step(message(MessageType.HeartbeatResponse, 3, 1));
    expect(core.ready().snapshotsTo).toEqual([3]);
  });

  it('ignores an unexpected report', () => {
    new RaftCore(options()).reportSnapshot(3, true, index(5));
    const core = leader();
    core.reportSnapshot(3, true, index(5));
    core.reportSnapshot(9, true, index(5));
    expect(progressOf(core, 3)).toBe('replicate 1 2');
  });
});

describe('heartbeats', () => {
  const heartbeats = (core: RaftCore): string[] => {
    core.tick();
    const beats = core.ready().messages.filter((m) => m.type === MessageType.Heartbeat);
    return beats.map((m) => `${m.to}: commit ${m.commit} of ${m.commitBound}`);
  };

  it('carry the commit bound to lagging followers', () => {
    const core = leader();
    core.propose([Buffer.from('a')]);
    core.persisted(core.ready().seq);
    core.step(accepts(2, 2));
    expect(heartbeats(core)).toEqual(['2: commit 2 of 2', '3: commit 1 of 2']);
  });

  it('use the index of the no-op as the bound until it commits', () => {
    const hardState = { term: term(1), vote: 0, commit: index(0) };
    const core = new RaftCore(options({ hardState, entries: [entry(1, 1), entry(2, 1)] }));
    core.campaign();
    core.ready();
    for (const id of [2, 3]) core.step(message(MessageType.PreVoteResponse, id, 2));
    core.persisted(core.ready().seq);
    for (const id of [2, 3]) core.step(message(MessageType.VoteResponse, id, 2));
    expect([core.role, core.commitBound]).toEqual(['leader', 3]);
    expect(heartbeats(core)).toEqual(['2: commit 0 of 3', '3: commit 0 of 3']);
  });

  it('trigger at most one probe per interval', () => {
    const core = compactedLeader();
    const probes = (): number =>
      core.ready().messages.filter((m) => m.type === MessageType.Append && m.to === 3).length;
    core.tick();
    core.step(message(MessageType.HeartbeatResponse, 3, 2));
    expect(probes()).toBe(1);
    core.step(message(MessageType.HeartbeatResponse, 3, 2));
    expect(probes()).toBe(0);
  });

  it('of a ReadIndex round go only to voters', () => {
    const core = leader({ conf: confOf([1, 2, 3], [4]) });
    core.readIndex(7);
    const sent = core.ready().messages.filter((m) => m.type === MessageType.Heartbeat);
    expect(sent.map((m) => m.to)).toEqual([2, 3]);
  });
});

/** A core compacted up to `base`, followed by entries of the given terms. */
const replica = (id: number, base: number, terms: readonly number[]): RaftCore =>
  new RaftCore(
    options({
      id,
      hardState: { term: term(3), vote: 0, commit: index(base) },
      compacted: { index: index(base), term: term(1) },
      applied: index(base),
      entries: terms.map((t, i) => entry(base + 1 + i, t)),
    }),
  );

/** Exchanges messages until all cores are idle. */
function exchange(cores: readonly RaftCore[]): void {
  while (cores.some((core) => core.hasReady())) {
    for (const core of cores) {
      const { seq, messages, messagesAfterAppend } = core.ready();
      if (seq > 0) core.persisted(seq);
      for (const sent of [...messages, ...messagesAfterAppend]) cores[sent.to - 1]?.step(sent);
    }
  }
}

// At 10,000 writes per second, an index outgrows 32 bits in five days.
describe.each([100, 2 ** 30, 2 ** 31 - 2, 2 ** 32 - 2, 2 ** 52])('after %d entries', (base) => {
  it.each([
    ['is behind', [1]],
    ['has entries of a deposed leader', [1, 2, 2, 2, 2, 2]],
  ])('a follower that %s gets the log of a new leader', (_, terms) => {
    const cores = [replica(1, base, [1, 1, 3, 3]), replica(2, base, terms)];
    cores[0]!.campaign();
    exchange(cores);
    for (const core of cores) {
      expect(core.entriesFrom(index(base + 1), 1_000).map(({ term }) => term)).toEqual([1, 1, 3, 3, 4]);
      expect(core.commit).toBe(base + 5);
    }
  });

  it('a rejection hints at the last entry that may match', () => {
    const core = replica(1, base, [1, 1, 2, 2]);
    core.step(message(MessageType.Append, 2, 3, { prevIndex: index(base + 4), prevTerm: term(1) }));
    const { messages, messagesAfterAppend } = core.ready();
    expect([...messages, ...messagesAfterAppend]).toMatchObject([{ reject: true, hintIndex: base + 2, hintTerm: 1 }]);
  });
});
