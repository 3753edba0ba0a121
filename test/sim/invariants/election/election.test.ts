/** Shows each election invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import type { Invariant } from '../invariant.ts';
import { view } from '../stubs.ts';
import { CheckQuorum } from './check-quorum.ts';
import { FullDiskStepDown } from './full-disk-step-down.ts';
import { SlowDiskStepDown } from './slow-disk-step-down.ts';

describe('SlowDiskStepDown', () => {
  const log = { role: 'leader', failure: null, commit: 9, stableIndex: 9, term: 3 };
  const replica = {
    get isLeader() {
      return log.role === 'leader';
    },
    status: () => log,
  };
  const checkAt = (invariant: Invariant, nowMs: number): string | null =>
    invariant.check({ nowMs, replicas: [view(replica)], changed: [] });

  it('limits how long a leader, but not a follower, may lag', () => {
    const invariant = new SlowDiskStepDown(() => false);
    expect(checkAt(invariant, 0)).toBeNull();
    log.commit = 12;
    expect(checkAt(invariant, 100)).toBeNull();
    expect(checkAt(invariant, 2_600)).toBeNull();
    expect(checkAt(invariant, 2_800)).toMatch(/n1 leads s1 but has not synced entry 12, committed 2700 ms ago/);
    log.stableIndex = 12;
    log.commit = 15;
    expect(checkAt(invariant, 2_900)).toBeNull();
    log.role = 'follower';
    expect(checkAt(invariant, 9_000)).toBeNull();
  });

  it('extends the limit if the quorum is slow too', () => {
    Object.assign(log, { role: 'leader', commit: 20, lastIndex: 21, stableIndex: 20 });
    const invariant = new SlowDiskStepDown(() => false);
    expect(checkAt(invariant, 0)).toBeNull();
    Object.assign(log, { commit: 21, lastIndex: 22 });
    expect(checkAt(invariant, 1_000)).toBeNull();
    expect(checkAt(invariant, 6_000)).toBeNull();
    expect(checkAt(invariant, 6_300)).not.toBeNull();
  });

  it('excludes time spent paused', () => {
    Object.assign(log, { role: 'leader', commit: 20, stableIndex: 15 });
    let isPaused = false;
    const invariant = new SlowDiskStepDown(() => isPaused);
    expect(checkAt(invariant, 0)).toBeNull();
    isPaused = true;
    expect(checkAt(invariant, 3_000)).toBeNull();
    isPaused = false;
    expect(checkAt(invariant, 3_100)).toBeNull();
    expect(checkAt(invariant, 6_000)).not.toBeNull();
  });
});

describe('FullDiskStepDown', () => {
  const voters = ['n1', 'n2', 'n3'].map((node, i) => ({ id: i + 1, node }));
  const members = voters.map(({ id }) => ({
    id,
    role: id === 1 ? 'leader' : 'follower',
    term: 2,
    failure: null,
    conf: { voters, outgoing: [] },
    lastIndex: 9,
    stableIndex: 9,
    status() {
      return { stableIndex: this.stableIndex, lastIndex: 9, commit: 9, term: 2 };
    },
  }));
  const full = new Set(['n1']);
  let cut = '';
  const invariant = new FullDiskStepDown({
    full: (node) => full.has(node),
    reaches: (_, to) => to !== cut,
    isPaused: () => false,
  });
  /** Returns the first violation in the period. */
  const checkAt = (fromMs: number, toMs: number): string | null => {
    const replicas = members.map((member) => ({ ...view(member), node: `n${member.id}` }));
    for (let nowMs = fromMs; nowMs <= toMs; nowMs += 100) {
      const violation = invariant.check({ nowMs, replicas, changed: [] });
      if (violation !== null) return violation;
    }
    return null;
  };

  it('detects a leader that stays too long after a rejection', () => {
    expect(checkAt(0, 9_000)).toBeNull();
    invariant.onRejected(view(members[0]).replica);
    expect(checkAt(10_000, 13_500)).toBeNull();
    expect(checkAt(13_600, 13_600)).toMatch(/n1 has led s1 for 3600 ms with a full disk/);
  });

  it('lets the leader stay if a follower is full, unreachable or stalled', () => {
    full.add('n2');
    expect(checkAt(14_000, 18_000)).toBeNull();
    full.delete('n2');
    cut = 'n3';
    expect(checkAt(18_100, 22_000)).toBeNull();
    cut = '';
    members[2]!.stableIndex = 8;
    expect(checkAt(22_100, 26_000)).toBeNull();
    members[2]!.stableIndex = 9;
    expect(checkAt(26_100, 29_000)).toBeNull();
    expect(checkAt(29_100, 29_700)).not.toBeNull();
  });
});

describe('CheckQuorum', () => {
  const voters = ['n1', 'n2', 'n3'].map((node, i) => ({ id: i + 1, node }));
  const seen = view({ role: 'leader', failure: null, conf: { voters, outgoing: [] } });
  const near = new Set<string>();
  const isPaused = new Set<string>();
  let awakeSinceMs = 0;
  const make = () =>
    new CheckQuorum({
      reaches: (a, b) => near.has(`${a}${b}`),
      isPaused: (node) => isPaused.has(node),
      awakeSinceMs: () => awakeSinceMs,
      lateMs: () => 0,
    });
  const at = (invariant: Invariant, nowMs: number): string | null =>
    invariant.check({ nowMs, replicas: [seen], changed: [] });

  it('detects a leader that stays without a quorum, unless it is paused', () => {
    const invariant = make();
    expect(at(invariant, 0)).toBeNull();
    expect(at(invariant, 3_000)).toBeNull();
    isPaused.add('n1');
    expect(at(invariant, 9_000)).toBeNull();
    isPaused.clear();
    expect(at(invariant, 10_000)).toBeNull();
    expect(at(invariant, 14_000)).toMatch(/n1 has led s1 for 3500 ms without reaching a majority/);
  });

  it('excludes a pause that fell between two checks', () => {
    const invariant = make();
    expect(at(invariant, 0)).toBeNull();
    awakeSinceMs = 9_000;
    expect([at(invariant, 9_100), at(invariant, 13_000)]).toEqual([null, expect.stringContaining('3500 ms')]);
    awakeSinceMs = 0;
  });

  it('counts a follower that ran between two checks', () => {
    const invariant = new CheckQuorum({
      reaches: (_from, _to, sinceMs) => sinceMs < 4_000,
      isPaused: () => false,
      awakeSinceMs: () => 0,
      lateMs: () => 0,
    });
    expect([at(invariant, 0), at(invariant, 5_000), at(invariant, 6_000)]).toEqual([null, null, null]);
    expect(at(invariant, 10_000)).toMatch(/without reaching a majority/);
  });

  it('requires connectivity in both directions', () => {
    near.add('n1n2');
    const oneWay = make();
    expect([at(oneWay, 0), at(oneWay, 9_000)]).toEqual([null, expect.stringContaining('without reaching')]);
    near.add('n2n1');
    const connected = make();
    expect([at(connected, 0), at(connected, 9_000)]).toEqual([null, null]);
  });
});
