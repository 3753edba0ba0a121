import { describe, expect, it } from 'vitest';
import { type KvCommand, type KvResult, KvStateMachine } from '../../../src/kv/store/index.js';
import { type Entry, EntryKind, type LogWrite, type RecoveredGroup, type Replica } from '../../../src/raft/index.js';
import type { ShardMap, SlotRanges } from '../../../src/shardctrl/index.js';
import { DurableLog } from '../../support/durable-log.js';
import { OldMaps } from './controller/immutable-maps.js';
import { EpochsGrow } from './controller/monotonic-epochs.js';
import { SlotsCovered } from './controller/slots-covered.js';
import { AppliedIsDurable } from './durability/applied-is-durable.js';
import { DurableMajority } from './durability/durable-majority.js';
import { StableIsDurable } from './durability/stable-is-durable.js';
import { LeadersStepDown } from './election/check-quorum.js';
import { FullLeaders } from './election/full-disk-step-down.js';
import { SlowLeaders } from './election/slow-disk-step-down.js';
import { AgreedTime } from './expiry/cluster-time-bound.js';
import { OneEffect } from './idempotency/at-most-once.js';
import type { ClusterState, Invariant, ReplicaView } from './invariant.js';
import { ChangesGoOn } from './membership/conf-change-progress.js';
import { OutdatedReplicas } from './membership/outdated-replicas.js';
import { Promotions } from './membership/promotions.js';
import { ReplicaIds } from './membership/replica-ids.js';
import { SettledMembers } from './membership/settled-members.js';
import { DeleteAfterInstall } from './migration/delete-after-install.js';
import { OneOwner } from './migration/one-owner.js';
import { FreshStates } from './reads/staleness-bound.js';
import { BoundedQueues } from './replication/bounded-queues.js';
import { LeaderAppendOnly } from './replication/leader-append-only.js';
import { ConfirmedIsHeld } from './replication/match-index-held.js';
import { OwnTermCommits } from './replication/own-term-commits.js';

const view = (replica: unknown, group = 1): ReplicaView => ({ node: 'n1', group, replica: replica as Replica });

function ask(invariant: Invariant, seen: ReplicaView): string | null {
  const state: ClusterState = { nowMs: 0, replicas: [seen], changed: [seen] };
  return invariant.check(state);
}

describe('OwnTermCommits', () => {
  it.each([
    [10, null],
    [9, expect.stringContaining('in term 3, and has committed up to entry 9 of term 2')],
  ])('checks a commit from 8 to %i when the term starts at 10', (commit, verdict) => {
    const replica = { role: 'leader', term: 3, commit: 8, termAt: (at: number) => (at < 10 ? 2 : 3) };
    const invariant = new OwnTermCommits();
    expect(ask(invariant, view(replica))).toBeNull();
    replica.commit = commit;
    expect(ask(invariant, view(replica))).toEqual(verdict);
  });
});

describe('OutdatedReplicas', () => {
  const map = { shards: [{ id: 1, joining: [{ node: 'n1', replica: 17 }] }] } as unknown as ShardMap;
  const afterLong = (id: number, reached: boolean, gone = false): string | null => {
    const invariant = new OutdatedReplicas({
      mapOf: (node) => (node === 'n1' ? map : null),
      reaches: () => reached,
      isGone: () => gone,
    });
    const replicas = [view({ id }), { ...view({ leads: true }, 0), node: 'n2' }];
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

describe('StableIsDurable', () => {
  it('detects an entry marked stable by the sync of the entry it replaced', () => {
    const seen = view({ applied: 5, lastIndex: 9, status: () => ({ firstIndex: 8, stableIndex: 8 }), termAt: () => 3 });
    const onDisk = (held: number) => new StableIsDurable((_node, _group, _index, term) => term === held);
    expect(ask(onDisk(3), seen)).toBeNull();
    expect(ask(onDisk(2), seen)).toMatch(/n1 marks entry 8 of s1, of term 3, stable/);
  });

  it('ignores a snapshot that replaces a longer log', () => {
    const seen = view({ applied: 5, lastIndex: 8, status: () => ({ firstIndex: 9, stableIndex: 8 }), termAt: () => 3 });
    expect(ask(new StableIsDurable(() => false), seen)).toBeNull();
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
    expect(ask(invariant, seen)).toBeNull();
    replica.lastIndex = 12;
    replica.terms.set(12, 3);
    expect(ask(invariant, seen)).toBeNull();
    Object.assign(replica, { role: 'follower', term: 4, lastIndex: 9 });
    expect(ask(invariant, seen)).toBeNull();
  });

  it('detects a leader that removes or overwrites an entry', () => {
    Object.assign(replica, { role: 'leader', term: 5, lastIndex: 12 });
    const shorter = new LeaderAppendOnly();
    expect(ask(shorter, seen)).toBeNull();
    replica.lastIndex = 11;
    expect(ask(shorter, seen)).toMatch(/shrunk from 12 to 11/);
    replica.lastIndex = 12;
    const other = new LeaderAppendOnly();
    expect(ask(other, seen)).toBeNull();
    replica.terms.set(12, 5);
    expect(ask(other, seen)).toMatch(/entry 12 changed from term 3 to 5/);
  });
});

describe('SlowDiskStepDown', () => {
  const log = { role: 'leader', damage: null, commit: 9, stableIndex: 9, term: 3 };
  const replica = {
    get isLeader() {
      return log.role === 'leader';
    },
    status: () => log,
  };
  const look = (invariant: Invariant, nowMs: number): string | null =>
    invariant.check({ nowMs, replicas: [view(replica)], changed: [] });

  it('limits how long a leader, but not a follower, may lag', () => {
    const invariant = new SlowLeaders(() => false);
    expect(look(invariant, 0)).toBeNull();
    log.commit = 12;
    expect(look(invariant, 100)).toBeNull();
    expect(look(invariant, 2_600)).toBeNull();
    expect(look(invariant, 2_800)).toMatch(/n1 leads s1 but has not synced entry 12, committed 2700 ms ago/);
    log.stableIndex = 12;
    log.commit = 15;
    expect(look(invariant, 2_900)).toBeNull();
    log.role = 'follower';
    expect(look(invariant, 9_000)).toBeNull();
  });

  it('extends the limit if the quorum is slow too', () => {
    Object.assign(log, { role: 'leader', commit: 20, lastIndex: 21, stableIndex: 20 });
    const invariant = new SlowLeaders(() => false);
    expect(look(invariant, 0)).toBeNull();
    Object.assign(log, { commit: 21, lastIndex: 22 });
    expect(look(invariant, 1_000)).toBeNull();
    expect(look(invariant, 6_000)).toBeNull();
    expect(look(invariant, 6_300)).not.toBeNull();
  });

  it('excludes time spent paused', () => {
    Object.assign(log, { role: 'leader', commit: 20, stableIndex: 15 });
    let asleep = false;
    const invariant = new SlowLeaders(() => asleep);
    expect(look(invariant, 0)).toBeNull();
    asleep = true;
    expect(look(invariant, 3_000)).toBeNull();
    asleep = false;
    expect(look(invariant, 3_100)).toBeNull();
    expect(look(invariant, 6_000)).not.toBeNull();
  });
});

describe('ClusterTimeBound', () => {
  const machine = new KvStateMachine();
  const looks = (clocksMs: readonly number[], clockMs: number): string | null => {
    Object.defineProperty(machine, 'clockMs', { value: clockMs, configurable: true });
    const invariant = new AgreedTime({ trueMs: () => 10_000, clocksMs: () => clocksMs, driftMs: () => 0 });
    return ask(invariant, view({ machine }));
  };

  it('accepts a shard that follows the median clock', () => {
    expect(looks([10_000, 30_000, 9_000], 10_700)).toBeNull();
    expect(looks([10_000, 30_000, 15_000], 15_700)).toBeNull();
  });

  it('detects a shard that follows a single fast clock', () => {
    expect(looks([10_000, 30_000, 9_000], 29_000)).toMatch(/s1 on n1 is 19000 ms ahead/);
  });
});

describe('FullDiskStepDown', () => {
  const voters = ['n1', 'n2', 'n3'].map((node, i) => ({ id: i + 1, node }));
  const members = voters.map(({ id }) => ({
    id,
    role: id === 1 ? 'leader' : 'follower',
    term: 2,
    damage: null,
    conf: { voters, outgoing: [] },
    lastIndex: 9,
    stableIndex: 9,
    status() {
      return { stableIndex: this.stableIndex, lastIndex: 9, commit: 9, term: 2 };
    },
  }));
  const full = new Set(['n1']);
  let cut = '';
  const invariant = new FullLeaders({
    full: (node) => full.has(node),
    reaches: (_, to) => to !== cut,
    asleep: () => false,
  });
  /** Returns the first violation in the period. */
  const look = (fromMs: number, toMs: number): string | null => {
    const replicas = members.map((member) => ({ ...view(member), node: `n${member.id}` }));
    for (let nowMs = fromMs; nowMs <= toMs; nowMs += 100) {
      const wrong = invariant.check({ nowMs, replicas, changed: [] });
      if (wrong !== null) return wrong;
    }
    return null;
  };

  it('detects a leader that stays too long after a rejection', () => {
    expect(look(0, 9_000)).toBeNull();
    invariant.refused(view(members[0]).replica);
    expect(look(10_000, 13_500)).toBeNull();
    expect(look(13_600, 13_600)).toMatch(/n1 has led s1 for 3600 ms with a full disk/);
  });

  it('lets the leader stay if a follower is full, unreachable or stalled', () => {
    full.add('n2');
    expect(look(14_000, 18_000)).toBeNull();
    full.delete('n2');
    cut = 'n3';
    expect(look(18_100, 22_000)).toBeNull();
    cut = '';
    members[2]!.stableIndex = 8;
    expect(look(22_100, 26_000)).toBeNull();
    members[2]!.stableIndex = 9;
    expect(look(26_100, 29_000)).toBeNull();
    expect(look(29_100, 29_700)).not.toBeNull();
  });
});

describe('DurableMajority', () => {
  const voters = ['n1', 'n2', 'n3'].map((node, i) => ({ id: i + 1, node }));
  const outgoing = ['n3', 'n4', 'n5'].map((node, i) => ({ id: i + 3, node }));
  const leader = (commit: number, conf: object) =>
    view({ role: 'leader', commit, termAt: () => 4, conf: { voters, outgoing: [], ...conf } });
  const held = (nodes: readonly string[]) =>
    new DurableMajority((node, _group, at, term) => nodes.includes(node) && at === 9 && term === 4);

  it('accepts two of three, and a majority of each half', () => {
    expect(ask(held(['n1', 'n3']), leader(9, {}))).toBeNull();
    expect(ask(held(['n1', 'n3', 'n4']), leader(9, { outgoing }))).toBeNull();
  });

  it('detects a minority, also in one half of a joint configuration', () => {
    expect(ask(held(['n2']), leader(9, {}))).toMatch(/committed entry 9 of s1, durable on n2 only/);
    expect(ask(held(['n1', 'n2']), leader(9, { outgoing }))).toMatch(/durable on no node only/);
  });

  it('uses the configuration at commit time, and ignores inherited commits', () => {
    const four = { voters: [...voters, { id: 4, node: 'n4' }], outgoing: [] };
    const replica = { role: 'leader', commit: 8, termAt: () => 4, conf: { voters, outgoing: [] } };
    const invariant = held(['n1', 'n2']);
    expect(ask(new DurableMajority(() => true), view(replica))).toBeNull();
    const growing = { ...replica };
    const seen = view(growing);
    expect(ask(invariant, seen)).not.toBeNull();
    // Entry 9 adds a fourth voter, after which two are no longer a majority.
    Object.assign(growing, { commit: 9, conf: four });
    expect(ask(invariant, seen)).toBeNull();
    const heir = { ...replica, role: 'follower', commit: 9, conf: four };
    const elected = view(heir);
    expect(ask(invariant, elected)).toBeNull();
    heir.role = 'leader';
    expect(ask(invariant, elected)).toBeNull();
  });
});

describe('AppliedIsDurable', () => {
  const applied = (at: number) => view({ applied: at, termAt: (i: number) => (i < 7 ? null : 4) });
  const upTo = (last: number) =>
    new AppliedIsDurable((node, group, at, term) => node === 'n1' && group === 1 && at <= last && term === 4);

  it('accepts durable and compacted entries', () => {
    expect(ask(upTo(9), applied(9))).toBeNull();
    expect(ask(upTo(0), applied(6))).toBeNull();
  });

  it('detects an entry applied before it is synced', () => {
    const invariant = upTo(9);
    expect(ask(invariant, applied(9))).toBeNull();
    expect(ask(invariant, applied(10))).toMatch(/n1 has applied entry 10 of s1, of term 4, which its disk may lose/);
  });
});

describe('DurableLog', () => {
  const entry = (index: number, term: number) => ({ index, term, kind: 0, data: Buffer.alloc(0) }) as unknown as Entry;
  const write = (snapshot: object | null, ...entries: Entry[]) =>
    ({ group: 1, hardState: null, snapshot, entries }) as unknown as LogWrite;
  const recovered = (base: number, ...entries: Entry[]) =>
    new Map([
      [
        1,
        { hardState: { term: 3, vote: 2 }, compacted: { index: base, term: 1 }, entries } as unknown as RecoveredGroup,
      ],
    ]);
  const filled = (): DurableLog => {
    const durable = new DurableLog();
    durable.acknowledged(write({ index: 0 }, entry(1, 1), entry(2, 1), entry(3, 1)));
    durable.acknowledged(write(null, entry(3, 2)));
    return durable;
  };

  it('tracks overwritten entries and snapshots', () => {
    const durable = filled();
    const holds = [2, 3, 4].map((at) => [durable.holds(1, at, 1), durable.holds(1, at, 2)]);
    expect(holds).toEqual([
      [true, false],
      [false, true],
      [false, false],
    ]);
    durable.acknowledged(write({ index: 7 }));
    expect([durable.holds(1, 7, 3), durable.holds(1, 8, 3)]).toEqual([true, false]);
  });

  it('reports the persisted term, vote and last entry', () => {
    const durable = filled();
    durable.acknowledged({
      group: 1,
      hardState: { term: 5, vote: 3 },
      snapshot: null,
      entries: [],
    } as unknown as LogWrite);
    expect(durable.persisted().get(1)).toEqual({ term: 5, vote: 3, last: 3, lastTerm: 2 });
    durable.acknowledged(write({ index: 7, term: 4 }));
    expect(durable.persisted().get(1)).toEqual({ term: 5, vote: 3, last: 7, lastTerm: 4 });
    durable.reopened(recovered(7, entry(8, 2)));
    expect(durable.persisted().get(1)).toEqual({ term: 3, vote: 2, last: 8, lastTerm: 2 });
    durable.removed(1);
    expect(durable.persisted().size).toBe(0);
  });

  it('detects acknowledged entries missing after recovery', () => {
    expect(filled().reopened(recovered(0, entry(1, 1), entry(2, 1), entry(3, 2), entry(4, 2)))).toBeNull();
    expect(filled().reopened(recovered(5))).toBeNull();
    expect(filled().reopened(recovered(0, entry(1, 1), entry(2, 1)))).toMatch(/entry 3 .* there is none/);
    expect(filled().reopened(recovered(0, entry(1, 1), entry(2, 1), entry(3, 1)))).toMatch(/one of term 1/);
    expect(filled().reopened(new Map())).toMatch(/entry 3/);
    const gone = filled();
    gone.removed(1);
    expect(gone.reopened(new Map())).toBeNull();
    // A snapshot in flight during the removal does not recreate the group; a later one does.
    const late = filled();
    const underWay = { ...write({ index: 7, term: 4 }, entry(8, 4)) };
    late.submitted(underWay);
    late.removed(1);
    late.acknowledged(underWay);
    expect(late.reopened(new Map())).toBeNull();
    const anew = filled();
    anew.removed(1);
    anew.acknowledged(write({ index: 0 }, entry(1, 6)));
    expect(anew.reopened(new Map())).toMatch(/entry 1 .* there is none/);
    const replaced = filled();
    replaced.submitted(write(null, entry(3, 4)));
    expect(replaced.reopened(recovered(0, entry(1, 1), entry(2, 1), entry(3, 4)))).toBeNull();
    expect(replaced.reopened(recovered(0, entry(1, 1), entry(2, 1), entry(3, 5)))).toMatch(/entry 3/);
    const rotten = filled();
    rotten.reopened(recovered(0, entry(1, 1)));
    expect(rotten.holds(1, 3, 2)).toBe(true);
  });
});

describe('AtMostOnce', () => {
  const write = (token: string, fingerprint: number): KvCommand => ({
    kind: 'put',
    key: Buffer.from('k'),
    value: Buffer.from('v'),
    contentType: '',
    ttlMs: 0,
    condition: { kind: 'none' },
    idempotency: { key: token, fingerprint: Buffer.alloc(16, fingerprint) },
  });
  const stored = (revision: number): KvResult => ({ kind: 'stored', created: true, revision, version: 1 });

  it('detects a repeated write without an idempotency key', () => {
    const invariant = new OneEffect();
    const own = { ...write('', 1), value: Buffer.from('c1-7..'), idempotency: null } as KvCommand;
    expect(invariant.applied(own, { kind: 'precondition_failed' } as KvResult)).toBeNull();
    expect(invariant.applied(own, stored(5))).toBeNull();
    expect(invariant.applied(own, stored(9))).toMatch(/k=c1-7.. was stored as 5, and again as 9/);
  });

  it('accepts a replayed result, a conflict and an unserved slot', () => {
    const invariant = new OneEffect();
    const all: [KvCommand, KvResult][] = [
      [write('t', 1), { kind: 'not_serving', slot: 1, state: 3, move: 7 }],
      [write('t', 1), stored(5)],
      [write('t', 1), stored(5)],
      [write('t', 2), { kind: 'conflict' }],
      [write('u', 1), stored(6)],
    ];
    expect(all.map(([command, answer]) => invariant.applied(command, answer))).toEqual(all.map(() => null));
  });

  it('detects a second effect and a result replayed for a different write', () => {
    const invariant = new OneEffect();
    invariant.applied(write('t', 1), stored(5));
    expect(invariant.applied(write('t', 1), stored(6))).toMatch(
      /at most once: put of k .*"revision":6.* expected .*"revision":5/,
    );
    expect(invariant.applied(write('t', 2), stored(5))).toMatch(/expected \{"kind":"conflict"\}/);
  });
});

describe('DeleteAfterInstall', () => {
  const slots = [[0, 9]] as const;

  it('accepts a delete only after the install', () => {
    const invariant = new DeleteAfterInstall();
    const remove: KvCommand = { kind: 'delete', move: 7, slots };
    expect(invariant.applied(remove, { kind: 'stale' })).toBeNull();
    expect(invariant.applied(remove, { kind: 'ok' })).toMatch(/move 7 was deleted/);
    const sums = { keys: 0, bytes: 0, digest: '', idempotencyRecords: 0 };
    const install: KvCommand = { kind: 'install', move: 7, slots, round: 1, digest: '', revision: 0, clock_ms: 0 };
    expect(invariant.applied(install, { kind: 'installed', index: 3, sums })).toBeNull();
    expect(invariant.applied(remove, { kind: 'ok' })).toBeNull();
  });
});

describe('MonotonicEpochs', () => {
  const holder = (id: string, epoch: number) => {
    const listeners: (() => void)[] = [];
    const onChange = (listener: () => void): (() => void) => {
      listeners.push(listener);
      return () => {};
    };
    const maps = { epoch, onChange };
    const set = (next: number): void => {
      maps.epoch = next;
      for (const listener of listeners) listener();
    };
    return { id, node: { maps }, set };
  };

  it('detects any decrease within a process, but allows one across a restart', () => {
    const invariant = new EpochsGrow();
    const first = holder('n1', 3);
    const next = holder('n1', 1);
    expect(invariant.check([first])).toBeNull();
    expect(invariant.check([next])).toBeNull();
    next.set(2);
    first.set(5);
    expect(invariant.check([first, next])).toBeNull();
    first.set(4);
    first.set(6);
    expect(invariant.check([first, next])).toMatch(/n1 went back from epoch 5 to 4/);
  });
});

describe('SlotsCovered', () => {
  const mapOf = (epoch: number, ...slots: [number, number][][]): ReplicaView =>
    view(
      {
        damage: null,
        snapshotIncoming: false,
        machine: { map: () => ({ epoch, shards: slots.map((each) => ({ slots: each })) }) },
      },
      0,
    );

  it('accepts maps that assign each slot once', () => {
    const invariant = new SlotsCovered();
    expect(ask(invariant, mapOf(1, [[0, 99]], [[100, 16_383]]))).toBeNull();
    expect(
      ask(
        invariant,
        mapOf(
          2,
          [
            [0, 9],
            [20, 16_383],
          ],
          [[10, 19]],
        ),
      ),
    ).toBeNull();
  });

  it('detects a slot with no owner or two', () => {
    expect(ask(new SlotsCovered(), mapOf(1, [[0, 9]], [[11, 16_383]]))).toMatch(/slots 10-10 have no owner/);
    expect(ask(new SlotsCovered(), mapOf(1, [[0, 16_382]]))).toMatch(/slots 16383-16383 have no owner/);
    expect(ask(new SlotsCovered(), mapOf(1, [[0, 10]], [[10, 16_383]]))).toMatch(/slot 10 belongs to two/);
  });
});

describe('MatchIndexHeld', () => {
  const follower = { role: 'follower', term: 4, damage: null, lastIndex: 9, leaderAgeMs: () => 20 };
  const progress = [{ id: 2, match: 12 }];
  const leader = {
    role: 'leader',
    term: 4,
    damage: null,
    commit: 12,
    status: () => ({ progress }),
    nodeOf: () => 'n2',
  };
  const cluster = (of: object, then: object): ClusterState => {
    const replicas = [view({ ...leader, ...of }), { ...view({ ...follower, ...then }), node: 'n2' }];
    return { nowMs: 0, replicas, changed: replicas };
  };
  const asked = (forgetful: boolean, lost: boolean): ConfirmedIsHeld =>
    new ConfirmedIsHeld({ forgetful: () => forgetful, lost: () => lost });

  it('detects a match index beyond the log of the follower', () => {
    expect(asked(false, false).check(cluster({}, {}))).toMatch(/has match 12 for s1 on n2, whose log ends at 9/);
    expect(asked(false, false).check(cluster({}, { lastIndex: 12 }))).toBeNull();
    // Exempt: a follower in another term, one already marked damaged, and one with a corrupt disk.
    expect(asked(false, false).check(cluster({}, { term: 5 }))).toBeNull();
    expect(asked(false, false).check(cluster({}, { damage: 'the log lost entries' }))).toBeNull();
    expect(asked(false, true).check(cluster({}, {}))).toBeNull();
  });

  it('gives a rolled-back follower a few heartbeats to notice', () => {
    const untold = asked(true, false);
    for (let i = 0; i < 50; i++) expect(untold.check(cluster({ commit: 9 }, {}))).toBeNull();
    for (let i = 0; i < 50; i++) expect(untold.check(cluster({}, { leaderAgeMs: () => 3_000 }))).toBeNull();
    const told = asked(true, false);
    const one = cluster({}, {});
    for (let i = 1; i < 8; i++) expect(told.check(one)).toBeNull();
    expect(told.check(one)).toMatch(/has match 12 for s1/);
  });
});

describe('StalenessBound', () => {
  const states = (nowMs: number, applied: number, ageMs: number, lateMs = 0): string | null => {
    const fresh = new FreshStates({ asleep: () => false, lateMs: () => lateMs });
    const at = (commit: number, more: object): ReplicaView[] => {
      const leader = { role: 'leader', damage: null, commit, applied: commit, stalenessMs: () => 0 };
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
    expect(ask(new BoundedQueues(() => limits), truncated, 0)).toMatch(/counts 32 uncommitted bytes of s1, and has 0/);
  });

  const ask = (invariant: BoundedQueues, replica: object, nowMs: number): string | null => {
    const views = [view(replica)];
    return invariant.check({ nowMs, replicas: views, changed: views });
  };

  it('accepts full windows, exceeded by at most one entry', () => {
    const invariant = new BoundedQueues(() => limits);
    expect(
      ask(invariant, leading(20, 20, { match: 14, next: 20, inflightMessages: 3, inflightBytes: 500 }), 0),
    ).toBeNull();
    expect(ask(invariant, leading(20, 20, { match: 14, next: 21, inflightBytes: 600 }), 100)).toBeNull();
    expect(invariant.peaks).toMatchObject({ inflightMessages: 3, inflightBytes: 600 });
  });

  it('detects an overflowed window, even if its counter is wrong', () => {
    const messages = leading(20, 20, { inflightMessages: 4 });
    expect(ask(new BoundedQueues(() => limits), messages, 0)).toMatch(/s1 and has 4 messages .* in flight to n2/);
    const bytes = leading(20, 20, { inflightBytes: 601 });
    expect(ask(new BoundedQueues(() => limits), bytes, 0)).toMatch(/601 bytes/);
    const uncounted = leading(20, 20, { match: 13, next: 21 });
    expect(ask(new BoundedQueues(() => limits), uncounted, 0)).toMatch(/700 bytes/);
  });

  it('detects proposals beyond the uncommitted limit, unless nothing was pending', () => {
    const invariant = new BoundedQueues(() => limits);
    const replica = leading(0, 0) as { lastIndex: number };
    const grow = (commit: number, to: number): string | null => {
      Object.assign(replica, leading(commit, to));
      return ask(invariant, replica, 0);
    };
    expect(grow(0, 0)).toBeNull();
    expect(grow(0, 15)).toBeNull();
    expect(grow(15, 15)).toBeNull();
    expect(grow(15, 20)).toBeNull();
    expect(grow(15, 25)).toBeNull();
    expect(grow(15, 26)).toMatch(/uncommitted bytes grew from 1000 to 1100; the limit is 1000/);
  });
});

describe('ImmutableMaps', () => {
  const mapped = (machine: object) => view({ damage: null, snapshotIncoming: false, machine }, 0);
  const maps = [0, 1, 2].map((epoch) => ({ epoch, shards: [] }));

  it('detects an epoch whose map changes', () => {
    const invariant = new OldMaps();
    expect(ask(invariant, mapped({ map: () => maps[1] }))).toBeNull();
    expect(ask(invariant, mapped({ map: () => maps[2] }))).toBeNull();
    expect(invariant.recall({ mapAt: (epoch) => maps[epoch] as never })).toBeNull();
    expect(invariant.recall({ mapAt: () => maps[2] as never })).toMatch(/epoch 1 is returned as/);
    expect(ask(invariant, mapped({ map: () => ({ epoch: 2, shards: [{ id: 1 }] }) }))).toMatch(/epoch 2 is .* it was/);
  });
});

describe('OneOwner', () => {
  it('skips corrupt replicas and followers receiving a snapshot, but not leaders', () => {
    const invariant = new OneOwner();
    const serving = (group: number, role: string, applied: number, slots: SlotRanges, more: object = {}): ReplicaView =>
      view(
        { damage: null, snapshotIncoming: false, role, applied, machine: { servedSlots: () => slots }, ...more },
        group,
      );
    expect(ask(invariant, serving(2, 'follower', 5, [[0, 9]]))).toBeNull();
    // Slot 3 would appear to have two owners if the first of these were skipped, or either of the next two were not.
    expect(ask(invariant, serving(2, 'leader', 6, [[5, 9]], { snapshotIncoming: true }))).toBeNull();
    expect(ask(invariant, serving(2, 'follower', 7, [[0, 9]], { snapshotIncoming: true }))).toBeNull();
    expect(ask(invariant, serving(2, 'leader', 8, [[0, 9]], { damage: 'rot' }))).toBeNull();
    expect(ask(invariant, serving(1, 'leader', 3, [[0, 4]]))).toBeNull();
    expect(ask(invariant, serving(1, 'leader', 4, [[0, 5]]))).toMatch(/slot 5 is served by s1 and by s2/);
  });
});

describe('ReplicaIds', () => {
  const conf = (confIndex: number, ...members: readonly (readonly [id: number, node: string])[]) =>
    view({
      damage: null,
      snapshotIncoming: false,
      commit: 100,
      confIndex,
      members: members.map(([id, node]) => ({ id, node })),
    });

  it('accepts removed and new ids', () => {
    const invariant = new ReplicaIds();
    expect(ask(invariant, conf(1, [1, 'n1'], [2, 'n2']))).toBeNull();
    expect(ask(invariant, conf(5, [1, 'n1']))).toBeNull();
    // A lagging replica still has the earlier configuration.
    expect(ask(invariant, conf(1, [1, 'n1'], [2, 'n2']))).toBeNull();
    expect(ask(invariant, conf(9, [1, 'n1'], [33, 'n2']))).toBeNull();
  });

  it('detects an id that returns or moves to another node', () => {
    const invariant = new ReplicaIds();
    expect(ask(invariant, conf(1, [1, 'n1'], [2, 'n2']))).toBeNull();
    expect(ask(invariant, conf(5, [1, 'n1']))).toBeNull();
    expect(ask(invariant, conf(9, [1, 'n1'], [2, 'n2']))).toMatch(/replica 2 of s1 had left by entry 5/);
    expect(ask(invariant, conf(9, [1, 'n3']))).toMatch(/replica 1 of s1 is on n3 .* it was on n1/);
  });
});

describe('SettledMembers', () => {
  const conf = (confIndex: number, voters: readonly string[], outgoing: readonly string[] = []): ReplicaView => {
    const members = (nodes: readonly string[]) => nodes.map((node) => ({ id: Number(node.slice(1)), node }));
    return view({
      damage: null,
      snapshotIncoming: false,
      role: 'follower',
      confIndex,
      conf: { voters: members(voters), outgoing: members(outgoing) },
    });
  };

  it('requires a majority of the new members to have persisted the commit', () => {
    const durable = new Map([['n2', 4]]);
    const settled = new SettledMembers((node, _group, index) => (durable.get(node) ?? 0) >= index);
    ask(settled, conf(1, ['n1', 'n2', 'n3']));
    ask(settled, conf(5, ['n2', 'n3', 'n4'], ['n1', 'n2', 'n3']));
    ask(settled, conf(6, ['n2', 'n3', 'n4']));
    durable.set('n2', 6);
    expect(settled.missing(1)).toMatch(/of s1 .*, only n2 persisted commit 6/);
    durable.set('n4', 6);
    expect(settled.missing(1)).toBeNull();
  });

  it('stays settled when restarted members report a later configuration index', () => {
    const settled = new SettledMembers((_node, _group, index) => index <= 6);
    ask(settled, conf(6, ['n2', 'n3', 'n4']));
    ask(settled, conf(9, ['n2', 'n3', 'n4']));
    expect(settled.missing(1)).toBeNull();
    // A lagging replica still has the earlier configuration.
    ask(settled, conf(1, ['n1', 'n2', 'n3']));
    expect(settled.missing(1)).toBeNull();
  });
});

describe('Promotions', () => {
  const [n1, n2] = [
    { id: 1, node: 'n1' },
    { id: 2, node: 'n2' },
  ];
  const lead = {
    damage: null,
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
    const newcomer: ReplicaView = {
      node: 'n2',
      group: 1,
      replica: { lastIndex: endsAt, damage: null } as unknown as Replica,
    };
    const invariant = new Promotions();
    const at = (nowMs: number): string | null =>
      invariant.check({ nowMs, replicas: [seen, newcomer], changed: [seen] });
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

describe('CheckQuorum', () => {
  const voters = ['n1', 'n2', 'n3'].map((node, i) => ({ id: i + 1, node }));
  const seen = view({ role: 'leader', damage: null, conf: { voters, outgoing: [] } });
  const near = new Set<string>();
  const asleep = new Set<string>();
  let awakeSinceMs = 0;
  const make = () =>
    new LeadersStepDown({
      reaches: (a, b) => near.has(`${a}${b}`),
      asleep: (node) => asleep.has(node),
      awakeSinceMs: () => awakeSinceMs,
      lateMs: () => 0,
    });
  const at = (invariant: Invariant, nowMs: number): string | null =>
    invariant.check({ nowMs, replicas: [seen], changed: [] });

  it('detects a leader that stays without a quorum, unless it is paused', () => {
    const invariant = make();
    expect(at(invariant, 0)).toBeNull();
    expect(at(invariant, 3_000)).toBeNull();
    asleep.add('n1');
    expect(at(invariant, 9_000)).toBeNull();
    asleep.clear();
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

  it('requires connectivity in both directions', () => {
    near.add('n1n2');
    const deaf = make();
    expect([at(deaf, 0), at(deaf, 9_000)]).toEqual([null, expect.stringContaining('without reaching')]);
    near.add('n2n1');
    const heard = make();
    expect([at(heard, 0), at(heard, 9_000)]).toEqual([null, null]);
  });
});

describe('ConfChangeProgress', () => {
  const look = (how: object, transferTo = 0): string | null => {
    const replica = { leads: true, applied: 9, lastIndex: 9, conf: { outgoing: [] }, confSettled: true, ...how };
    return ask(new ChangesGoOn(), view({ ...replica, status: () => ({ transferTo }) }));
  };
  const joint = { conf: { outgoing: [{ id: 1, node: 'n1' }] }, confSettled: false };

  it('accepts a change that is finished, in flight or waiting for a transfer', () => {
    expect(look({})).toBeNull();
    expect(look({ ...joint, lastIndex: 10 })).toBeNull();
    expect(look(joint, 2)).toBeNull();
    expect(look({ ...joint, leads: false })).toBeNull();
  });

  it('detects an idle leader with an unfinished change', () => {
    expect(look(joint)).toMatch(/n1 leads s1 and is idle in a joint configuration/);
    expect(look({ confSettled: false })).toMatch(/idle in an unsettled configuration/);
  });
});
