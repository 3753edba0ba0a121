/** Unit tests for a leader's tracking of member activity, quorum confirmation and transfers. */
import { describe, expect, it } from 'vitest';
import { index, MessageType, RaftCore } from '../../../../src/raft/core/index.ts';
import { confOf } from '../random-cluster.ts';
import { leader, message, options } from '../single-core.ts';

describe('a member that is silent for an election timeout', () => {
  it('is inactive until its next response', () => {
    const core = leader();
    const active = (): boolean[] => core.status().progress.map((p) => p.recentActive);
    for (let i = 0; i < 9; i++) {
      core.tick();
      core.step(message(MessageType.HeartbeatResponse, 2, 1));
    }
    expect(active()).toEqual([true, true, true]);
    core.tick();
    expect([core.role, active()]).toEqual(['leader', [true, true, false]]);
    core.step(message(MessageType.HeartbeatResponse, 3, 1));
    expect(active()).toEqual([true, true, true]);
  });
});

describe('ticksSinceConfirmed', () => {
  it('is reset only by heartbeat responses of the current term', () => {
    const core = leader();
    core.tick();
    expect(core.ticksSinceConfirmed()).toBe(1);
    core.step(message(MessageType.HeartbeatResponse, 2, 1));
    expect(core.ticksSinceConfirmed()).toBe(0);
    core.tick();
    core.tick();
    expect(core.ticksSinceConfirmed()).toBe(2);
    // An AppendResponse carries no send time.
    core.step(message(MessageType.AppendResponse, 3, 1, { matchIndex: index(1) }));
    expect(core.ticksSinceConfirmed()).toBe(2);
    core.step(message(MessageType.HeartbeatResponse, 2, 2));
    expect([core.role, core.ticksSinceConfirmed()]).toEqual(['follower', Number.POSITIVE_INFINITY]);
  });

  it('counts from when the heartbeat was sent', () => {
    const core = leader();
    core.ready();
    for (let i = 0; i < 3; i++) core.tick();
    const beat = core
      .ready()
      .messages.filter((m) => m.type === MessageType.Heartbeat)
      .findLast(({ to }) => to === 2)!;
    for (let i = 0; i < 5; i++) core.tick();
    core.step(message(MessageType.HeartbeatResponse, 2, 1, { sentTick: beat.sentTick }));
    const ageTicks = core.ticksSinceConfirmed();
    expect([ageTicks >= 5, ageTicks < 8]).toEqual([true, true]);
    // An older tick is ignored, and a future one is capped at the current tick.
    core.step(message(MessageType.HeartbeatResponse, 2, 1, { sentTick: 1 }));
    expect(core.ticksSinceConfirmed()).toBe(ageTicks);
    core.step(message(MessageType.HeartbeatResponse, 2, 1, { sentTick: 1_000 }));
    expect(core.ticksSinceConfirmed()).toBe(0);
  });

  it('counts from the start of the candidacy after an election', () => {
    const core = new RaftCore(options());
    core.campaign();
    core.ready();
    core.step(message(MessageType.PreVoteResponse, 2, 1));
    core.persisted(core.ready().seq);
    // Without a rejection, the candidate retries in the same term.
    for (let i = 0; i < 35; i++) core.tick();
    core.step(message(MessageType.VoteResponse, 2, 1));
    expect([core.role, core.ticksSinceConfirmed()]).toEqual(['leader', 35]);
    core.step(message(MessageType.HeartbeatResponse, 3, 1));
    expect(core.ticksSinceConfirmed()).toBe(0);
  });

  it('requires a majority', () => {
    const core = leader({ conf: confOf([1, 2, 3, 4, 5]) });
    for (let i = 0; i < 3; i++) core.tick();
    core.step(message(MessageType.HeartbeatResponse, 2, 1));
    expect(core.ticksSinceConfirmed()).toBe(3);
    core.tick();
    core.step(message(MessageType.HeartbeatResponse, 3, 1));
    expect(core.ticksSinceConfirmed()).toBe(1);
  });
});

describe('the target of a transfer', () => {
  it('receives TimeoutNow exactly once', () => {
    const core = leader();
    core.propose([Buffer.from('a')]);
    core.persisted(core.ready().seq);
    core.transferLeader(2);
    const targets = (): number[] =>
      core
        .ready()
        .messages.filter((m) => m.type === MessageType.TimeoutNow)
        .map((m) => m.to);
    expect(targets()).toEqual([]);
    core.step(message(MessageType.AppendResponse, 2, 1, { matchIndex: index(2) }));
    expect(targets()).toEqual([2]);
    core.step(message(MessageType.AppendResponse, 3, 1, { matchIndex: index(2) }));
    expect(targets()).toEqual([]);
    expect(core.transferLeader(2)).toEqual({ ok: true });
    expect(targets()).toEqual([]);
  });
});
