/** Shows each read invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import { type ConfState, index, type Message, MessageType } from '../../../../src/raft/core/index.ts';
import type { ReplicaView } from '../invariant.ts';
import { view } from '../stubs.ts';
import { CompleteReads } from './complete-reads.ts';
import { ConfirmedReads } from './confirmed-reads.ts';
import { StalenessBound } from './staleness-bound.ts';

const { HeartbeatResponse, ReadIndex, ReadIndexResponse } = MessageType;
const NOTHING = { reads: [], messages: [], messagesAfterAppend: [] };
const UNCONFIRMED = [expect.stringContaining('without a later confirmation')];

/** Replica 1 leads. */
function group(voters = [1, 2, 3], outgoing: number[] = []) {
  const failed: string[] = [];
  const invariant = new ConfirmedReads((what) => failed.push(what));
  const members = (ids: number[]) => ids.map((id) => ({ id, node: `n${id}` }));
  const conf: ConfState = {
    voters: members(voters),
    outgoing: members(outgoing),
    learners: [],
    learnersNext: [],
    autoLeave: false,
  };
  const cores = [0, 1, 2, 3, 4, 5].map((id) => ({ id, conf }));
  return {
    failed,
    read: (id: number) => invariant.onRead(cores[id]!, 7),
    grant: (id: number) => invariant.onReady(cores[id]!, { ...NOTHING, reads: [{ context: 7, index: index(9) }] }),
    send: (type: MessageType, from: number, to: number) => {
      const message = { type, from, to, requestId: 1, readIndex: 9 } as Message;
      invariant.onReady(cores[from]!, { ...NOTHING, messages: [message] });
      return { arrive: () => invariant.onMessage(cores[to]!, message) };
    },
  };
}

describe('ConfirmedReads', () => {
  it('accepts leader and follower reads confirmed by a later quorum', () => {
    const { read, send, grant, failed } = group();
    read(1);
    read(3);
    send(ReadIndex, 3, 1).arrive();
    send(HeartbeatResponse, 2, 1).arrive();
    send(ReadIndex, 3, 1).arrive();
    grant(1);
    send(ReadIndexResponse, 1, 3).arrive();
    grant(3);
    expect(failed).toEqual([]);
  });

  it('detects confirmation by a response that was already in flight', () => {
    const { read, send, grant, failed } = group();
    const early = send(HeartbeatResponse, 2, 1);
    read(1);
    early.arrive();
    grant(1);
    expect(failed).toEqual(UNCONFIRMED);
  });

  it('detects confirmation by one half of a joint configuration', () => {
    const { read, send, grant, failed } = group([1, 4, 5], [1, 2, 3]);
    read(1);
    send(HeartbeatResponse, 4, 1).arrive();
    grant(1);
    expect(failed).toEqual(UNCONFIRMED);
  });

  it.each([[[1, 2, 3, 4, 5]], [[1, 2, 4]]])('detects a follower read granted without a quorum of %j', (voters) => {
    const { send, failed } = group(voters);
    send(ReadIndex, 3, 1).arrive();
    send(ReadIndexResponse, 1, 3);
    expect(failed).toEqual(UNCONFIRMED);
  });
});

describe('CompleteReads', () => {
  it('requires only the entries committed before the read started', () => {
    const failed: string[] = [];
    let committed = 5;
    const invariant = new CompleteReads(
      () => committed,
      (what) => failed.push(what),
    );
    const first = invariant.onRead({ group: 1, applied: 5 });
    committed = 6;
    first();
    expect(failed).toEqual([]);
    invariant.onRead({ group: 1, applied: 5 })();
    expect(failed).toEqual([expect.stringContaining('s1 served index 5, but 6 was committed')]);
  });
});

describe('StalenessBound', () => {
  const states = (nowMs: number, applied: number, ageMs: number, lateMs = 0): string | null => {
    const fresh = new StalenessBound({ isPaused: () => false, lateMs: () => lateMs });
    const at = (commit: number, more: object): ReplicaView[] => {
      const leader = { role: 'leader', failure: null, commit, applied: commit, stalenessMs: () => 0 };
      return [view(leader), { ...view({ ...leader, role: 'follower', snapshotIncoming: false, ...more }), node: 'n2' }];
    };
    const before = at(7, {});
    expect(fresh.check({ nowMs: 1_000, replicas: before, changed: before })).toBeNull();
    const after = at(8, { commit: 7, applied, stalenessMs: () => ageMs });
    return fresh.check({ nowMs, replicas: after, changed: after });
  };

  it('accepts lag that is reported or within the tolerance', () => {
    expect([states(3_000, 6, 2_500), states(2_200, 6, 0), states(3_000, 6, 0, 1_000), states(3_000, 7, 0)]).toEqual([
      null,
      null,
      null,
      null,
    ]);
  });

  it('detects understated staleness', () => {
    expect(states(3_000, 6, 50)).toMatch(/n2 reports s1 as 50 ms stale: applied 6, expected 7/);
  });
});
