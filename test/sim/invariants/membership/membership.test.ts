/** Shows each membership invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import type { Replica } from '../../../../src/raft/runtime/replica.ts';
import { DRIVER_DEFAULTS, type MemberChange, type ShardMap } from '../../../../src/shardctrl/index.ts';
import { mapOf } from '../../../shardctrl/support/map-of.ts';
import type { ReplicaView } from '../invariant.ts';
import { check, view } from '../stubs.ts';
import { ConfChangeProgress } from './conf-change-progress.ts';
import { DowntimeBound } from './downtime-bound.ts';
import { checkGrowth } from './growth-keeps-tolerance.ts';
import { checkMoveLimits } from './move-limits.ts';
import { OutdatedReplicas } from './outdated-replicas.ts';
import { checkPeerIncarnation } from './peer-incarnation.ts';
import { Promotions } from './promotions.ts';
import { ReplicaIds } from './replica-ids.ts';
import { SettledMembers } from './settled-members.ts';

describe('OutdatedReplicas', () => {
  const map = { shards: [{ id: 1, joining: [{ node: 'n1', replica: 17 }] }] } as unknown as ShardMap;
  const afterLong = (id: number, reached: boolean, gone = false): string | null => {
    const invariant = new OutdatedReplicas({
      mapOf: (node) => (node === 'n1' ? map : null),
      reaches: () => reached,
      isGone: () => gone,
    });
    const replicas = [view({ id }), { ...view({ isReadyLeader: true }, 0), node: 'n2' }];
    expect(invariant.check({ nowMs: 0, replicas, changed: [] })).toBeNull();
    return invariant.check({ nowMs: 16_000, replicas, changed: [] });
  };

  it('accepts the current replica, and an outdated one while the controller is unreachable', () => {
    expect(afterLong(17, true)).toBeNull();
    expect(afterLong(3, false)).toBeNull();
  });

  it('ignores a removed node', () => {
    expect(afterLong(3, true, true)).toBeNull();
  });

  it('detects an outdated replica that stays', () => {
    expect(afterLong(3, true)).toMatch(/n1 keeps replica 3 of s1/);
  });
});

describe('ReplicaIds', () => {
  const conf = (confIndex: number, ...members: readonly (readonly [id: number, node: string])[]) =>
    view({
      failure: null,
      snapshotIncoming: false,
      commit: 100,
      confIndex,
      members: members.map(([id, node]) => ({ id, node })),
    });

  it('accepts removed and new ids', () => {
    const invariant = new ReplicaIds();
    expect(check(invariant, conf(1, [1, 'n1'], [2, 'n2']))).toBeNull();
    expect(check(invariant, conf(5, [1, 'n1']))).toBeNull();
    // A lagging replica still has the earlier configuration.
    expect(check(invariant, conf(1, [1, 'n1'], [2, 'n2']))).toBeNull();
    expect(check(invariant, conf(9, [1, 'n1'], [33, 'n2']))).toBeNull();
  });

  it('detects an id that returns or moves to another node', () => {
    const invariant = new ReplicaIds();
    expect(check(invariant, conf(1, [1, 'n1'], [2, 'n2']))).toBeNull();
    expect(check(invariant, conf(5, [1, 'n1']))).toBeNull();
    expect(check(invariant, conf(9, [1, 'n1'], [2, 'n2']))).toMatch(/replica 2 of s1 had left by entry 5/);
    expect(check(invariant, conf(9, [1, 'n3']))).toMatch(/replica 1 of s1 is on n3 .* it was on n1/);
  });
});

describe('SettledMembers', () => {
  const conf = (confIndex: number, voters: readonly string[], outgoing: readonly string[] = []): ReplicaView => {
    const members = (nodes: readonly string[]) => nodes.map((node) => ({ id: Number(node.slice(1)), node }));
    return view({
      failure: null,
      snapshotIncoming: false,
      role: 'follower',
      confIndex,
      conf: { voters: members(voters), outgoing: members(outgoing) },
    });
  };

  it('requires a majority of the new members to have persisted the commit', () => {
    const durable = new Map([['n2', 4]]);
    const settled = new SettledMembers((node, _group, index) => (durable.get(node) ?? 0) >= index);
    check(settled, conf(1, ['n1', 'n2', 'n3']));
    check(settled, conf(5, ['n2', 'n3', 'n4'], ['n1', 'n2', 'n3']));
    check(settled, conf(6, ['n2', 'n3', 'n4']));
    durable.set('n2', 6);
    expect(settled.missing(1)).toMatch(/of s1 .*, only n2 persisted commit 6/);
    durable.set('n4', 6);
    expect(settled.missing(1)).toBeNull();
  });

  it('stays settled when restarted members report a later configuration index', () => {
    const settled = new SettledMembers((_node, _group, index) => index <= 6);
    check(settled, conf(6, ['n2', 'n3', 'n4']));
    check(settled, conf(9, ['n2', 'n3', 'n4']));
    expect(settled.missing(1)).toBeNull();
    // A lagging replica still has the earlier configuration.
    check(settled, conf(1, ['n1', 'n2', 'n3']));
    expect(settled.missing(1)).toBeNull();
  });
});

describe('Promotions', () => {
  const [n1, n2] = [
    { id: 1, node: 'n1' },
    { id: 2, node: 'n2' },
  ];
  const lead = {
    failure: null,
    snapshotIncoming: false,
    role: 'leader',
    commit: 50,
    lastIndex: 50,
    confIndex: 1,
    conf: { voters: [n1], learners: [n2], outgoing: [] },
    nodeOf: (id: number) => `n${id}`,
  };

  /** Steps a leader through the promotion of n2, whose log ends at `endsAt`. */
  function promote(endsAt: number, learners: readonly object[]): string | null {
    const replica = { ...lead, conf: { ...lead.conf, learners } };
    const seen: ReplicaView = { node: 'n1', group: 1, replica: replica as unknown as Replica };
    const learner: ReplicaView = {
      node: 'n2',
      group: 1,
      replica: { lastIndex: endsAt, failure: null } as unknown as Replica,
    };
    const invariant = new Promotions();
    const at = (nowMs: number): string | null => invariant.check({ nowMs, replicas: [seen, learner], changed: [seen] });
    expect(at(0)).toBeNull();
    Object.assign(replica, { commit: 60, lastIndex: 60 });
    expect(at(100)).toBeNull();
    Object.assign(replica, { lastIndex: 61 });
    expect(at(5_000)).toBeNull();
    Object.assign(replica, { confIndex: 61, commit: 61, conf: { voters: [n1, n2], learners: [], outgoing: [] } });
    return at(5_050);
  }

  it('detects a new voter that lags or was never a learner', () => {
    expect(promote(60, [n2])).toBeNull();
    expect(promote(59, [n2])).toMatch(/n2 became a voter of s1 at 61 with a log up to 59, expected 60/);
    expect(promote(60, [])).toMatch(/n2 is a voter of s1 and was never a learner/);
  });
});

describe('ConfChangeProgress', () => {
  const checkAt = (how: object, transferTo = 0): string | null => {
    const replica = {
      isReadyLeader: true,
      applied: 9,
      lastIndex: 9,
      conf: { outgoing: [] },
      confSettled: true,
      ...how,
    };
    return check(new ConfChangeProgress(), view({ ...replica, status: () => ({ transferTo }) }));
  };
  const joint = { conf: { outgoing: [{ id: 1, node: 'n1' }] }, confSettled: false };

  it('accepts a change that is finished, in flight or waiting for a transfer', () => {
    expect(checkAt({})).toBeNull();
    expect(checkAt({ ...joint, lastIndex: 10 })).toBeNull();
    expect(checkAt(joint, 2)).toBeNull();
    expect(checkAt({ ...joint, isReadyLeader: false })).toBeNull();
  });

  it('detects an idle leader with an unfinished change', () => {
    expect(checkAt(joint)).toMatch(/n1 leads s1 and is idle in a joint configuration/);
    expect(checkAt({ confSettled: false })).toMatch(/idle in an unsettled configuration/);
  });
});

describe('DowntimeBound', () => {
  it.each([
    [5_000, true],
    [9_000, false],
  ])('reporting %i ms of downtime for a peer seen 5 s ago is valid: %s', (downMs, valid) => {
    const failed: string[] = [];
    let nowMs = 60_000;
    const observer = { downForMs: () => (nowMs === 60_000 ? null : downMs) };
    const invariant = new DowntimeBound(
      () => nowMs,
      (what) => failed.push(what),
    );
    invariant.onHeartbeat(observer, 'n2');
    nowMs += 5_000;
    invariant.onHeartbeat(observer, 'n2');
    expect(failed.length === 0).toBe(valid);
  });
});

describe('checkMoveLimits', () => {
  const THREE = ['n1', 'n2', 'n3'];
  const map = mapOf([...THREE, 'n4', 'n5', 'n6'], [THREE, THREE, THREE]);
  const copyTo = (node: string, group: number): MemberChange => {
    const before = map.shards[group - 1]!.members;
    return { group, before, target: [...before, { node, replica: 17 }] } as unknown as MemberChange;
  };
  const checkAfter = (running: readonly MemberChange[], next: object, limits = {}) =>
    checkMoveLimits(
      map,
      running,
      { group: 3, add: ['n6'], remove: [], cause: '', ...next },
      { ...DRIVER_DEFAULTS, ...limits },
    );

  it('accepts moves on other nodes, and one more for a repair', () => {
    expect(checkAfter([copyTo('n4', 1), copyTo('n5', 2)], { remove: ['n1'] })).toBeNull();
    expect(checkAfter([copyTo('n6', 1), copyTo('n5', 2)], { rebuild: true })).toBeNull();
  });

  it('detects each limit', () => {
    expect(checkAfter([copyTo('n4', 3)], {})).toBe('it is changing already');
    expect(checkAfter([copyTo('n4', 1)], {}, { movesMax: 1 })).toBe('1 changes are in flight');
    expect(checkAfter([copyTo('n6', 1)], {})).toBe('n6 is receiving 1 replicas');
    expect(checkAfter([copyTo('n6', 1), copyTo('n6', 2)], { rebuild: true })).toBe('n6 is receiving 2 replicas');
    expect(checkAfter([copyTo('n4', 1), copyTo('n5', 2)], {})).toBe('n1 is sending 2 replicas');
  });
});

describe('checkPeerIncarnation', () => {
  it('detects a known peer with a different incarnation', () => {
    const known = new Map([['n2', { address: 'n2:1', incarnation: 'first' }]]);
    expect(checkPeerIncarnation(known, 'n2', { kind: 'up', incarnation: 'first' })).toBeNull();
    expect(checkPeerIncarnation(known, 'n3', { kind: 'up', incarnation: 'second' })).toBeNull();
    expect(checkPeerIncarnation(known, 'n2', { kind: 'up', incarnation: 'second' })).toContain('expected first');
  });
});

it('reports a fourth member on one of three hosts', () => {
  const labels = { n1: { host: 'a' }, n2: { host: 'b' }, n3: { host: 'c' }, n4: { host: 'a' }, n5: { host: 'b' } };
  const map = mapOf(Object.keys(labels), [], { labels, controller: ['n1', 'n2', 'n3'] });
  const adding = (...add: string[]) => checkGrowth(map, { group: 0, add, remove: [], cause: 'growing' });
  expect(adding('n4')).toBe('controller goes from the hosts a,b,c to a,b,c,a: growing');
  expect(adding('n4', 'n5')).toBeNull();
});
