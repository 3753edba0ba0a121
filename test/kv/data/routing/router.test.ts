/** The router, with a fake local replica and scripted peers. */

import { describe, expect, it } from 'vitest';
import type { KvOutcome, KvRequest, RequestContext } from '../../../../src/kv/api/index.ts';
import { HeldWrites } from '../../../../src/kv/cluster/executor/held-writes.ts';
import { LocalExecutor } from '../../../../src/kv/cluster/executor/local-executor.ts';
import { LockQueues } from '../../../../src/kv/cluster/executor/lock-queue.ts';
import { Proposer, type Rejection } from '../../../../src/kv/cluster/executor/proposer.ts';
import { LeaderCache } from '../../../../src/kv/cluster/map/leader-cache.ts';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import type { ShardOutages } from '../../../../src/kv/cluster/outages/shard-outages.ts';
import type { CallResult, Rpc } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { ProposalClock } from '../../../../src/kv/cluster/time/proposal-clock.ts';
import { encodeRejection, encodeResultReply, UNKNOWN_REPLY } from '../../../../src/kv/data/routing/forward-codec.ts';
import { Router } from '../../../../src/kv/data/routing/router.ts';
import {
  decodeCommand,
  encodeResult,
  type KvResult,
  type LookupResult,
  type NotServing,
} from '../../../../src/kv/storage/store/index.ts';
import { TxnTable } from '../../../../src/kv/storage/store/state/txn-table.ts';
import type { ProposalRejection, ProposalWaiter, ReadWaiter, ReplicaHost } from '../../../../src/raft/index.ts';
import { ALL_SLOTS, type ShardMap, SlotState, slotOfKey } from '../../../../src/shardctrl/index.ts';
import { completeMap } from '../../../shardctrl/support/map-of.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { newClusterClock } from '../../../support/cluster-clock.ts';
import { errorOf, get, put } from '../../../support/sim-cluster.ts';
import { CountedRequests } from '../../reshard/load/counted-requests.ts';

const SHARD = 1;
const STORED: KvResult = { kind: 'stored', created: true, revision: 7, version: 1 };
const SLOT = slotOfKey(Buffer.from('k'));
const FROZEN: NotServing = { kind: 'not_serving', slot: SLOT, state: SlotState.Frozen, move: 42 };

class FakeReplica {
  readonly id = 1;
  readonly conf = { voters: [{ id: 1 }] };
  isLeader = false;
  isReadyLeader = false;
  leaderNode: string | null = null;
  failure: string | null = null;
  halted = false;
  staleMs = 0;
  /** Time since the last contact with the leader. */
  leaderMs = 0;
  found: LookupResult = { kind: 'missing' };
  notServing: NotServing | null = null;
  readonly proposed: { readonly data: Buffer; readonly waiter: ProposalWaiter; readonly bytes: Buffer }[] = [];
  readonly reads: ReadWaiter[] = [];
  readonly machine = {
    clockMs: 0,
    txns: new TxnTable(),
    load: () => false,
    lookup: () => this.found,
    serves: () => this.notServing === null,
    stateOf: () => this.notServing!.state,
    moveOf: () => this.notServing!.move,
  };

  keepCurrent(): null {
    return null;
  }

  stalenessMs(): number {
    return this.staleMs;
  }

  leaderAgeMs(): number {
    return this.leaderMs;
  }

  propose(data: Buffer, waiter: ProposalWaiter): void {
    this.proposed.push({ data, waiter, bytes: Buffer.from(data) });
  }

  read(waiter: ReadWaiter): void {
    this.reads.push(waiter);
  }

  lead(): void {
    this.isLeader = true;
    this.isReadyLeader = true;
    this.leaderNode = 'n1';
  }

  follow(leader: string | null): void {
    this.isLeader = false;
    this.isReadyLeader = false;
    this.leaderNode = leader;
  }
}

interface Call {
  readonly to: string;
  readonly method: Method;
  readonly done: (result: CallResult) => void;
}

function mapOf(epoch: number, shard = SHARD, members = ['n1', 'n2', 'n3']): ShardMap {
  return completeMap({
    clusterId: 'c',
    epoch,
    shards: [{ id: shard, slots: ALL_SLOTS, members: members.map((node, i) => ({ node, replica: i + 1 })) }],
    nodes: [],
  });
}

/** A router on n1, for a shard on n1, n2 and n3. */
class Fixture {
  readonly scheduler = new SimScheduler();
  readonly clock = new SimClock(this.scheduler);
  readonly replica = new FakeReplica();
  readonly calls: Call[] = [];
  readonly maps = new ShardMapCache();
  readonly leaders: LeaderCache;
  readonly router: Router;
  readonly clusterClock = newClusterClock(this.clock, 1);
  readonly load = new CountedRequests();
  voters: readonly string[] = [];
  hosted = true;
  maxMessageAgeMs = 0;
  unhealthy = '';

  constructor(options: { readonly maxOperations?: number; readonly map?: ShardMap | null } = {}) {
    const host = {
      get: (group: number) => (this.hosted && group === SHARD ? this.replica : undefined),
      maxMessageAgeMs: () => this.maxMessageAgeMs,
    } as unknown as ReplicaHost;
    const rpc = {
      call: (to: string, method: Method, _body: Uint8Array, _timeoutMs: number, done: Call['done']) => {
        this.calls.push({ to, method, done });
      },
    } as unknown as Rpc;
    this.leaders = new LeaderCache({
      self: 'n1',
      clock: this.clock,
      host,
      isUnreachable: () => false,
      degradation: () => 0,
      needsRelay: () => false,
    });
    const proposalClock = new ProposalClock(this.clusterClock, () => this.voters);
    this.router = new Router({
      self: 'n1',
      clock: this.clock,
      host,
      rpc,
      maps: this.maps,
      leaders: this.leaders,
      clusterClock: this.clusterClock,
      executor: new LocalExecutor({
        clock: this.clock,
        lockQueues: new LockQueues(this.clock),
        heldWrites: new HeldWrites(this.clock),
        coordinator: { execute: (_home, _txn, waiter) => waiter.unknown() },
        load: this.load,
        proposer: new Proposer({
          clock: this.clock,
          proposalClockOf: () => proposalClock,
          diskGuard: { mayAppend: () => true },
        }),
        diskGuard: { mayDelete: () => true },
      }),
      outages: { isEmpty: true } as ShardOutages,
      attemptMs: 1_000,
      recordLatency: () => undefined,
      maxOperations: options.maxOperations ?? 100,
      inflightBytes: 1_000,
      isFull: () => false,
      describeUnhealthy: () => this.unhealthy,
    });
    if (options.map !== null) this.maps.offer(options.map ?? mapOf(3), [], []);
  }

  /** Returns an array that collects the request's outcomes. */
  execute(request: KvRequest, context: Partial<RequestContext> = {}): KvOutcome[] {
    const outcomes: KvOutcome[] = [];
    const full = { timeoutMs: 8_000, noForward: false, requestId: 'test', ...context };
    this.router.execute(request, full, (outcome) => outcomes.push(outcome));
    return outcomes;
  }

  run(durationMs: number): Promise<void> {
    return this.scheduler.runFor(durationMs);
  }

  reply(call: Call, result: KvResult): void {
    call.done({ kind: 'reply', body: encodeResultReply(0, encodeResult(result), '') });
  }

  reject(call: Call, reason: Rejection, leader: string | null = null): void {
    call.done({ kind: 'reply', body: encodeRejection(reason, leader) });
  }
}

const plain = put('k', 'v');
const idempotent = put('k', 'v', { idempotencyKey: 'once' });

describe('a write on the leader', () => {
  it.each([
    [STORED, { kind: 'stored', created: true, revision: 7, version: 1, shard: 's1' }],
    [
      { kind: 'deleted', revision: 8 },
      { kind: 'deleted', revision: 8, shard: 's1' },
    ],
    [{ kind: 'missing' }, { kind: 'missing', shard: 's1' }],
    [
      { kind: 'precondition_failed', revision: 5 },
      { kind: 'precondition_failed', revision: 5, shard: 's1' },
    ],
  ] as [KvResult, KvOutcome][])('completes once with result %j', async (result, outcome) => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(plain);
    fixture.replica.proposed[0]!.waiter.applied(result, 1 as never);
    expect(outcomes).toEqual([outcome]);
    await fixture.run(20_000);
    expect(outcomes).toHaveLength(1);
    expect(fixture.router.active).toBe(0);
    expect(fixture.scheduler.idle).toBe(true);
  });

  it('fails with conflict if its idempotency key was reused', () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(idempotent);
    fixture.replica.proposed[0]!.waiter.applied({ kind: 'conflict' }, 1 as never);
    expect(errorOf(outcomes[0]!).code).toBe('conflict');
  });

  it.each(['not_leader', 'transferring', 'superseded', 'overloaded'] as ProposalRejection[])(
    'is retried after a rejection (%s), even without an idempotency key',
    async (reason) => {
      const fixture = new Fixture();
      fixture.replica.lead();
      const outcomes = fixture.execute(plain);
      fixture.replica.proposed[0]!.waiter.rejected(reason);
      await fixture.run(50);
      expect(fixture.replica.proposed).toHaveLength(2);
      fixture.replica.proposed[1]!.waiter.applied(STORED, 2 as never);
      expect(outcomes).toMatchObject([{ kind: 'stored' }]);
    },
  );

  it('reports an unknown outcome at once without an idempotency key', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(plain);
    fixture.replica.proposed[0]!.waiter.unknown();
    expect(errorOf(outcomes[0]!)).toMatchObject({ code: 'outcome_unknown', shard: 's1', slot: SLOT, epoch: 3 });
    await fixture.run(10_000);
    expect(fixture.replica.proposed).toHaveLength(1);
  });

  it('is retried after an unknown outcome with an idempotency key', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(idempotent);
    fixture.replica.proposed[0]!.waiter.unknown();
    await fixture.run(50);
    fixture.replica.proposed[1]!.waiter.applied(STORED, 2 as never);
    expect(outcomes).toMatchObject([{ kind: 'stored' }]);
  });

  it('is retried on a new leader only with an idempotency key', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.execute(plain);
    fixture.execute(idempotent);
    fixture.replica.follow('n2');
    await fixture.run(1_100);
    expect(fixture.replica.proposed).toHaveLength(2);
    expect(fixture.calls.map(({ to, method }) => [to, method])).toEqual([['n2', Method.Write]]);
  });

  it('is not proposed again while this node leads', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(idempotent);
    await fixture.run(5_000);
    expect(fixture.replica.proposed).toHaveLength(1);
    fixture.replica.proposed[0]!.waiter.applied(STORED, 1 as never);
    expect(outcomes).toMatchObject([{ kind: 'stored' }]);
  });

  it('is not resent because the leader rejected another write as overloaded', async () => {
    const fixture = new Fixture();
    fixture.hosted = false;
    fixture.leaders.hint(SHARD, 'n2');
    fixture.execute(idempotent);
    fixture.execute(plain, { timeoutMs: 1_110 });
    await fixture.run(1_100);
    fixture.reject(fixture.calls[1]!, 'overloaded', 'n2');
    await fixture.run(20);
    expect(fixture.calls).toHaveLength(2);
  });

  it('ignores an old hint once the local replica has lost its leader', async () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    const outcomes = fixture.execute(plain);
    fixture.reply(fixture.calls[0]!, STORED);
    expect(outcomes).toMatchObject([{ kind: 'stored' }]);
    fixture.replica.follow(null);
    fixture.execute(plain);
    await fixture.run(20);
    expect(fixture.calls).toHaveLength(1);
  });

  it('completes with the first attempt that succeeds', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(idempotent);
    fixture.replica.follow('n2');
    await fixture.run(1_100);
    fixture.replica.proposed[0]!.waiter.applied(STORED, 1 as never);
    expect(outcomes).toMatchObject([{ kind: 'stored', revision: 7 }]);
    fixture.reply(fixture.calls[0]!, { ...STORED, revision: 9 });
    expect(outcomes).toHaveLength(1);
  });

  it('never modifies a buffer that was already proposed', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.execute(idempotent);
    for (let attempt = 0; attempt < 3; attempt++) {
      fixture.replica.proposed[attempt]!.waiter.unknown();
      await fixture.run(150);
    }
    expect(fixture.replica.proposed).toHaveLength(4);
    for (const { data, bytes } of fixture.replica.proposed) expect(data.equals(bytes)).toBe(true);
    expect(new Set(fixture.replica.proposed.map(({ data }) => data)).size).toBe(fixture.replica.proposed.length);
  });

  it('waits outside the log while its slot is frozen', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.replica.notServing = FROZEN;
    const outcomes = fixture.execute(plain);
    await fixture.run(105);
    expect(fixture.replica.proposed).toEqual([]);
    fixture.replica.notServing = null;
    fixture.router.wake();
    await fixture.run(0);
    expect(fixture.replica.proposed).toHaveLength(1);
    expect(outcomes).toEqual([]);
  });
});

describe('the error at the deadline', () => {
  it('is outcome_unknown for a write that was sent', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(plain, { timeoutMs: 500 });
    await fixture.run(530);
    expect(errorOf(outcomes[0]!)).toMatchObject({ code: 'outcome_unknown', shard: 's1', slot: SLOT, epoch: 3 });
    fixture.replica.proposed[0]!.waiter.applied(STORED, 1 as never);
    expect(outcomes).toHaveLength(1);
  });

  it('is no_leader, with the unhealthy members, if all attempts were rejected', async () => {
    const fixture = new Fixture();
    fixture.unhealthy = 'n2 is down, n3 is suspect';
    const outcomes = fixture.execute(plain, { timeoutMs: 500 });
    for (let i = 0; i < 60; i++) {
      for (const call of fixture.calls.splice(0)) fixture.reject(call, 'not_leader');
      await fixture.run(10);
    }
    const error = errorOf(outcomes[0]!);
    expect(error).toMatchObject({ code: 'no_leader', shard: 's1', slot: SLOT, epoch: 3 });
    expect(error.detail).toContain('n2 is down, n3 is suspect');
  });

  it('is outcome_unknown if any attempt was not rejected', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(idempotent, { timeoutMs: 2_500 });
    fixture.replica.proposed[0]!.waiter.unknown();
    await fixture.run(50);
    fixture.replica.proposed[1]!.waiter.rejected('not_leader');
    fixture.replica.follow(null);
    await fixture.run(2_500);
    for (const call of fixture.calls) fixture.reject(call, 'not_leader');
    expect(errorOf(outcomes[0]!).code).toBe('outcome_unknown');
  });

  it.each<KvResult>([FROZEN, { kind: 'blocked', cause: 'locked' }, { kind: 'not_a_number' }])(
    'is outcome_unknown after the result $kind only if an earlier attempt may have applied',
    async (result) => {
      for (const first of ['unknown', 'rejected'] as const) {
        const fixture = new Fixture();
        fixture.replica.lead();
        const outcomes = fixture.execute(idempotent, { timeoutMs: 200 });
        fixture.replica.proposed[0]!.waiter[first]('superseded');
        await fixture.run(50);
        fixture.replica.proposed[1]!.waiter.applied(result, 1 as never);
        fixture.replica.notServing = FROZEN;
        await fixture.run(300);
        expect(errorOf(outcomes[0]!).code === 'outcome_unknown').toBe(first === 'unknown');
      }
    },
  );

  it('stays outcome_unknown if an attempt with an unknown outcome is also reported as rejected', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(idempotent, { timeoutMs: 10 });
    const { waiter } = fixture.replica.proposed[0]!;
    waiter.unknown();
    expect(() => waiter.rejected('superseded')).toThrow('invariant');
    await fixture.run(50);
    expect(errorOf(outcomes[0]!).code).toBe('outcome_unknown');
  });

  it('is unavailable for a read that was sent', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(get('k'), { timeoutMs: 500 });
    await fixture.run(530);
    expect(errorOf(outcomes[0]!)).toMatchObject({ code: 'unavailable', shard: 's1' });
  });

  it('names the move that froze the slot', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.replica.notServing = FROZEN;
    const outcomes = fixture.execute(plain, { timeoutMs: 500 });
    await fixture.run(530);
    const error = errorOf(outcomes[0]!);
    expect(error).toMatchObject({ code: 'slot_moving', phase: 'frozen', shard: 's1', slot: SLOT });
    expect(error.detail).toContain('move 42');
  });

  it('reports a missing shard map', async () => {
    const fixture = new Fixture({ map: null });
    const outcomes = fixture.execute(get('k'), { timeoutMs: 500 });
    await fixture.run(530);
    expect(errorOf(outcomes[0]!)).toMatchObject({
      code: 'unavailable',
      detail: expect.stringContaining('no shard map'),
    });
  });

  it('is overloaded if the shard has too many uncommitted writes', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(plain, { timeoutMs: 100 });
    for (let i = 0; i < 10; i++) {
      for (const { waiter } of fixture.replica.proposed.splice(0)) waiter.rejected('overloaded');
      await fixture.run(15);
    }
    expect(errorOf(outcomes[0]!).code).toBe('overloaded');
  });

  it('reports an unsynced clock for a write with a TTL', async () => {
    const fixture = new Fixture();
    fixture.voters = ['n1', 'n2', 'n3'];
    fixture.replica.lead();
    const withTtl = put('k', 'v', { ttlMs: 500 });
    const [late, outcomes] = [fixture.execute(withTtl, { timeoutMs: 100 }), fixture.execute(withTtl)];
    await fixture.run(200);
    expect(errorOf(late[0]!)).toMatchObject({
      code: 'unavailable',
      detail: expect.stringContaining('synchronized its clock'),
    });
    expect(fixture.replica.proposed).toEqual([]);
    fixture.execute(plain);
    expect(fixture.replica.proposed).toHaveLength(1);
    fixture.clusterClock.addSample('n3', fixture.clusterClock.report(), 0);
    await fixture.run(100);
    fixture.replica.proposed[1]!.waiter.applied(STORED, 2 as never);
    expect(outcomes).toMatchObject([{ kind: 'stored' }]);
  });

  it('is avoided if the clock syncs while an idempotent write is deferred', async () => {
    const fixture = new Fixture();
    fixture.voters = ['n1', 'n2', 'n3'];
    fixture.replica.lead();
    // The shard has had no leader for 15 minutes.
    fixture.replica.machine.clockMs = fixture.clock.wallMs() - 900_000;
    const outcomes = fixture.execute(idempotent);
    await fixture.run(200);
    expect(fixture.replica.proposed).toEqual([]);
    fixture.execute(plain);
    expect(fixture.replica.proposed).toHaveLength(1);
    fixture.clusterClock.addSample('n3', fixture.clusterClock.report(), 0);
    await fixture.run(100);
    const { data, waiter } = fixture.replica.proposed[1]!;
    expect((decodeCommand(data) as { timestampMs: number }).timestampMs).toBeGreaterThan(
      fixture.clock.wallMs() - 1_000,
    );
    waiter.applied(STORED, 2 as never);
    expect(outcomes).toMatchObject([{ kind: 'stored' }]);
  });

  it('reports that all replicas are too stale', async () => {
    const fixture = new Fixture();
    fixture.replica.staleMs = 20_000;
    const outcomes = fixture.execute(
      { kind: 'get', key: Buffer.from('k'), consistency: 'stale', maxStalenessMs: null },
      { timeoutMs: 300 },
    );
    for (let i = 0; i < 12; i++) {
      for (const call of fixture.calls.splice(0)) fixture.reject(call, 'too_stale');
      await fixture.run(30);
    }
    expect(errorOf(outcomes[0]!)).toMatchObject({
      code: 'unavailable',
      detail: expect.stringContaining('maximum staleness'),
    });
  });
});

describe('a forwarded write', () => {
  function forwarded(request: KvRequest = plain) {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    const outcomes = fixture.execute(request);
    expect(fixture.calls.map(({ to, method }) => [to, method])).toEqual([['n2', Method.Write]]);
    return { fixture, outcomes, call: fixture.calls[0]! };
  }

  it('returns the result from the leader', () => {
    const { fixture, outcomes, call } = forwarded();
    fixture.reply(call, STORED);
    expect(outcomes).toEqual([{ kind: 'stored', created: true, revision: 7, version: 1, shard: 's1' }]);
  });

  it('follows a redirect at once', () => {
    const { fixture, call } = forwarded();
    fixture.replica.follow(null);
    fixture.reject(call, 'not_leader', 'n3');
    expect(fixture.calls.map(({ to }) => to)).toEqual(['n2', 'n3']);
  });

  it('uses a hint if the local replica lost contact long ago', () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    fixture.replica.leaderMs = 60_000;
    fixture.leaders.hint(SHARD, 'n3');
    fixture.execute(plain);
    expect(fixture.calls.map(({ to }) => to)).toEqual(['n3']);
  });

  it('does not loop between two nodes that name each other', async () => {
    const { fixture } = forwarded();
    fixture.replica.follow(null);
    for (let i = 0; i < Math.min(10, fixture.calls.length); i++) {
      const call = fixture.calls[i]!;
      fixture.reject(call, 'not_leader', call.to === 'n2' ? 'n3' : 'n2');
    }
    expect(fixture.calls.length).toBeLessThanOrEqual(3);
  });

  it('has an unknown outcome after an error reply', () => {
    const { outcomes, call } = forwarded();
    call.done({ kind: 'error', message: 'boom' });
    expect(errorOf(outcomes[0]!)).toMatchObject({ code: 'outcome_unknown', detail: expect.stringContaining('boom') });
  });

  it('is retried with backoff after error replies if it has an idempotency key', async () => {
    const { fixture, outcomes } = forwarded(idempotent);
    for (let failed = 0; outcomes.length === 0; await fixture.run(10)) {
      while (failed < fixture.calls.length) fixture.calls[failed++]!.done({ kind: 'error', message: 'boom' });
      fixture.router.wake();
    }
    expect(fixture.calls).toHaveLength(16);
    expect(errorOf(outcomes[0]!).code).toBe('outcome_unknown');
  });

  it('is retried if it was not sent', async () => {
    const { fixture, call } = forwarded();
    call.done({ kind: 'unsent' });
    await fixture.run(50);
    expect(fixture.calls).toHaveLength(2);
  });

  it.each([
    ['is lost', (call: Call) => call.done({ kind: 'lost' })],
    ['is unknown to the leader', (call: Call) => call.done({ kind: 'reply', body: UNKNOWN_REPLY })],
    ['gets a malformed reply', (call: Call) => call.done({ kind: 'reply', body: Buffer.from([9]) })],
  ])('that %s is retried only with an idempotency key', async (_, end) => {
    const withoutKey = forwarded(plain);
    end(withoutKey.call);
    expect(errorOf(withoutKey.outcomes[0]!).code).toBe('outcome_unknown');
    const withKey = forwarded(idempotent);
    end(withKey.call);
    expect(withKey.outcomes).toEqual([]);
    await withKey.fixture.run(50);
    withKey.fixture.reply(withKey.fixture.calls[1]!, STORED);
    expect(withKey.outcomes).toMatchObject([{ kind: 'stored' }]);
  });

  it('is retried as soon as a new map arrives', async () => {
    const { fixture, outcomes, call } = forwarded();
    fixture.reply(call, { ...FROZEN, state: SlotState.None });
    await fixture.run(1);
    expect(fixture.calls).toHaveLength(1);
    fixture.maps.offer(mapOf(4, 2, ['n5']), [], []);
    await fixture.run(0);
    expect(fixture.calls.map(({ to }) => to)).toEqual(['n2', 'n5']);
    fixture.reply(fixture.calls[1]!, STORED);
    expect(outcomes).toMatchObject([{ kind: 'stored', shard: 's2' }]);
  });

  it('polls a frozen slot with backoff, at least every 100 ms', async () => {
    const { fixture } = forwarded();
    const sentMs: number[] = [];
    for (let passedMs = 0; passedMs < 5_000; passedMs++) {
      for (const call of fixture.calls.splice(0)) {
        sentMs.push(passedMs);
        fixture.reply(call, FROZEN);
      }
      await fixture.run(1);
    }
    const gaps = sentMs.slice(1).map((atMs, i) => atMs - sentMs[i]!);
    expect(Math.max(...gaps.slice(0, 9))).toBeLessThanOrEqual(40);
    expect(Math.max(...gaps)).toBeLessThanOrEqual(101);
    expect(sentMs.filter((atMs) => atMs >= 1_000).length).toBeLessThanOrEqual(50);
  });

  it('is retried at once if the map changed during the attempt', () => {
    const { fixture, call } = forwarded();
    fixture.maps.offer(mapOf(4, 2, ['n5']), [], []);
    fixture.reply(call, { ...FROZEN, state: SlotState.None });
    expect(fixture.calls.map(({ to }) => to)).toEqual(['n2', 'n5']);
  });

  it('names the shard that applied it, even after a map change', async () => {
    const { fixture, outcomes, call } = forwarded(idempotent);
    await fixture.run(1_100);
    fixture.maps.offer(mapOf(4, 2, ['n5']), [], []);
    await fixture.run(2_000);
    fixture.reply(call, STORED);
    expect(outcomes).toMatchObject([{ kind: 'stored', shard: 's1' }]);
  });
});

describe('a read', () => {
  const found = (value: string): LookupResult => ({
    kind: 'found',
    record: { value: Buffer.from(value), contentType: 't', revision: 1, version: 1, expiresMs: 0 },
  });

  it('looks up the key only after the read barrier', () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.replica.found = found('old');
    const outcomes = fixture.execute(get('k'));
    expect(outcomes).toEqual([]);
    fixture.replica.found = found('new');
    fixture.replica.reads[0]!.ready();
    expect(outcomes).toMatchObject([{ kind: 'found', value: Buffer.from('new') }]);
  });

  it('is retried on a peer and takes the first response', async () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    const outcomes = fixture.execute(get('k'));
    await fixture.run(1_100);
    expect(fixture.calls.map(({ to }) => to)).toEqual(['n2']);
    fixture.replica.found = found('late');
    fixture.replica.reads[0]!.ready();
    expect(outcomes).toMatchObject([{ kind: 'found', value: Buffer.from('late') }]);
  });

  it('tries every member if the leader does not respond', async () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    fixture.execute(get('k'));
    await fixture.run(7_900);
    expect(new Set(fixture.calls.map(({ to }) => to))).toEqual(new Set(['n2', 'n3']));
  });

  it('never reports a key in a frozen slot as missing', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.replica.found = FROZEN;
    const outcomes = fixture.execute(get('k'));
    fixture.replica.reads[0]!.ready();
    expect(outcomes).toEqual([]);
    fixture.replica.found = found('v');
    await fixture.run(50);
    fixture.replica.reads[1]!.ready();
    expect(outcomes).toMatchObject([{ kind: 'found' }]);
  });

  it('that is stale goes to a peer if the local replica does not serve the slot', async () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    fixture.replica.found = FROZEN;
    fixture.execute({ kind: 'get', key: Buffer.from('k'), consistency: 'stale', maxStalenessMs: null });
    await fixture.run(50);
    expect(fixture.calls).toHaveLength(1);
  });

  it('that is stale uses a read barrier if the leader exceeds the staleness bound', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.replica.staleMs = 60;
    fixture.replica.found = found('v');
    const stale = { kind: 'get', key: Buffer.from('k'), consistency: 'stale' } as const;
    const within = fixture.execute({ ...stale, maxStalenessMs: 60 });
    expect(within).toMatchObject([{ kind: 'found' }]);
    expect(fixture.replica.reads).toEqual([]);
    const beyond = fixture.execute({ ...stale, maxStalenessMs: 50 });
    expect(beyond).toEqual([]);
    fixture.replica.reads[0]!.ready();
    expect(beyond).toMatchObject([{ kind: 'found' }]);
    expect(fixture.calls).toEqual([]);
  });
});

describe('a no-forward request', () => {
  it('fails with the shard, leader and epoch', () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    const outcomes = fixture.execute(plain, { noForward: true });
    expect(errorOf(outcomes[0]!)).toMatchObject({
      code: 'wrong_shard',
      shard: 's1',
      leader: 'n2',
      epoch: 3,
      slot: SLOT,
    });
    expect(fixture.calls).toEqual([]);
  });

  it('omits an unknown leader', () => {
    const fixture = new Fixture();
    fixture.hosted = false;
    const outcomes = fixture.execute(plain, { noForward: true });
    const error = errorOf(outcomes[0]!);
    expect(error.code).toBe('wrong_shard');
    expect(error.leader).toBeUndefined();
  });

  it('fails a linearizable read on a follower', () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    const outcomes = fixture.execute(get('k'), { noForward: true });
    expect(errorOf(outcomes[0]!)).toMatchObject({
      code: 'wrong_shard',
      shard: 's1',
      leader: 'n2',
      epoch: 3,
      slot: SLOT,
    });
    expect([fixture.calls, fixture.replica.reads]).toEqual([[], []]);
  });

  it('serves a read on the leader', () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(get('k'), { noForward: true });
    fixture.replica.reads[0]!.ready();
    expect(outcomes).toEqual([{ kind: 'missing', shard: 's1' }]);
  });

  it('serves a stale read once the replica is fresh enough', async () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    const stale: KvRequest = { kind: 'get', key: Buffer.from('k'), consistency: 'stale', maxStalenessMs: 500 };
    expect(fixture.execute(stale, { noForward: true })).toEqual([{ kind: 'missing', shard: 's1' }]);
    fixture.replica.staleMs = 600;
    const outcomes = fixture.execute(stale, { noForward: true });
    await fixture.run(200);
    expect(outcomes).toEqual([]);
    fixture.replica.staleMs = 400;
    await fixture.run(200);
    expect(outcomes).toEqual([{ kind: 'missing', shard: 's1' }]);
    expect(fixture.calls).toEqual([]);
  });

  it.each([
    ['write', plain],
    ['read', get('k')],
  ])('never names this node as the leader (%s)', async (_, request) => {
    const fixture = new Fixture();
    fixture.leaders.hint(SHARD, 'n1');
    const outcomes = fixture.execute(request, { noForward: true });
    await fixture.run(100);
    expect(outcomes).toEqual([]);
    fixture.replica.follow('n3');
    fixture.router.wake();
    await fixture.run(0);
    expect(errorOf(outcomes[0]!)).toMatchObject({ code: 'wrong_shard', leader: 'n3' });
  });

  it('waits for an election before a read', async () => {
    const fixture = new Fixture();
    const outcomes = fixture.execute(get('k'), { noForward: true });
    await fixture.run(500);
    expect(outcomes).toEqual([]);
    fixture.replica.lead();
    fixture.router.wake();
    await fixture.run(0);
    fixture.replica.reads[0]!.ready();
    expect(outcomes).toMatchObject([{ kind: 'missing' }]);
  });

  it('reports an unknown outcome if an earlier attempt may have applied', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(idempotent, { noForward: true });
    fixture.replica.proposed[0]!.waiter.unknown();
    fixture.replica.follow('n2');
    fixture.router.wake();
    await fixture.run(0);
    expect(errorOf(outcomes[0]!)).toMatchObject({ code: 'outcome_unknown', shard: 's1', slot: SLOT, epoch: 3 });
    expect(fixture.calls).toEqual([]);
  });

  it('reports wrong_shard if the earlier attempt was rejected', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const outcomes = fixture.execute(idempotent, { noForward: true });
    fixture.replica.proposed[0]!.waiter.rejected('not_leader');
    fixture.replica.follow('n2');
    fixture.router.wake();
    await fixture.run(0);
    expect(errorOf(outcomes[0]!)).toMatchObject({ code: 'wrong_shard', leader: 'n2' });
  });

  it('waits for an election before a write', async () => {
    const fixture = new Fixture();
    const outcomes = fixture.execute(plain, { noForward: true });
    await fixture.run(500);
    expect(outcomes).toEqual([]);
    fixture.replica.lead();
    fixture.router.wake();
    await fixture.run(0);
    expect(fixture.replica.proposed).toHaveLength(1);
  });
});

describe('the router', () => {
  it('rejects operations beyond its limit', () => {
    const fixture = new Fixture({ maxOperations: 2 });
    fixture.replica.lead();
    const outcomes = [fixture.execute(plain), fixture.execute(plain), fixture.execute(plain)];
    expect(outcomes.map((of) => of.length)).toEqual([0, 0, 1]);
    expect(errorOf(outcomes[2]![0]!).code).toBe('overloaded');
    fixture.replica.proposed[0]!.waiter.applied(STORED, 1 as never);
    expect(fixture.execute(plain)).toEqual([]);
  });

  it('fails each request once when it closes', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    const [written, read] = [fixture.execute(plain), fixture.execute(get('k'))];
    fixture.replica.follow(null);
    const waiting = fixture.execute(plain);
    fixture.router.close();
    expect([written, read, waiting].map((outcomes) => errorOf(outcomes[0]!).code)).toEqual([
      'outcome_unknown',
      'unavailable',
      'unavailable',
    ]);
    expect(errorOf(waiting[0]!).detail).toContain('shutting down');
    expect(errorOf(fixture.execute(plain)[0]!).code).toBe('unavailable');
    fixture.replica.proposed[0]!.waiter.applied(STORED, 1 as never);
    await fixture.run(10_000);
    expect([written, read, waiting].map((outcomes) => outcomes.length)).toEqual([1, 1, 1]);
  });

  it('probes for a leader with few writes, then sends the rest', async () => {
    const fixture = new Fixture();
    fixture.hosted = false;
    for (let i = 0; i < 40; i++) fixture.execute(plain);
    for (let answered = 0; fixture.scheduler.nowMs < 1_000;) {
      await fixture.run(5);
      for (; answered < fixture.calls.length; answered++) fixture.reject(fixture.calls[answered]!, 'not_leader');
    }
    const probes = fixture.calls.length;
    expect(probes).toBeGreaterThan(10);
    expect(probes).toBeLessThan(80);
    while (fixture.calls.length === probes) await fixture.run(1);
    const probe = fixture.calls.at(-1)!;
    const leader = probe.to === 'n2' ? 'n3' : 'n2';
    // That node recently denied being the leader, so one write verifies the redirect first.
    fixture.reject(probe, 'not_leader', leader);
    expect(fixture.calls.slice(probes + 1).map(({ to }) => to)).toEqual([leader]);
    fixture.reply(fixture.calls.at(-1)!, STORED);
    await fixture.run(1);
    expect(fixture.calls.slice(probes + 2).map(({ to }) => to)).toEqual(Array(39).fill(leader));
  });

  it.each([
    ['this node, which has restarted', true, { n2: 'n1', n3: 'n1' }],
    ['this node, which has no replica any more', false, { n2: 'n1', n3: 'n1' }],
    ['a deposed leader', false, { n2: 'n3', n3: null }],
    ['each other', false, { n2: 'n3', n3: 'n2' }],
  ])('limits probes while members redirect to %s', async (_, hosted, named) => {
    const fixture = new Fixture();
    fixture.hosted = hosted;
    for (let i = 0; i < 40; i++) fixture.execute(plain);
    for (let answered = 0; fixture.scheduler.nowMs < 1_000;) {
      await fixture.run(5);
      for (const end = fixture.calls.length; answered < end; answered++) {
        const call = fixture.calls[answered]!;
        fixture.reject(call, 'not_leader', named[call.to as 'n2' | 'n3']);
      }
    }
    // Every write may follow the first redirect; after that only probes are sent.
    expect(fixture.calls.length).toBeLessThan(150);
  });

  it('limits probes while members redirect to an unreachable leader', async () => {
    const fixture = new Fixture();
    fixture.hosted = false;
    for (let i = 0; i < 40; i++) fixture.execute(plain);
    let answered = 0;
    const answer = async (reached: boolean): Promise<void> => {
      await fixture.run(5);
      for (const end = fixture.calls.length; answered < end; answered++) {
        const call = fixture.calls[answered]!;
        if (call.to === 'n3') fixture.reject(call, 'not_leader', 'n2');
        else if (reached) fixture.reply(call, STORED);
        else call.done({ kind: 'unsent' });
      }
    };
    while (fixture.scheduler.nowMs < 1_000) await answer(false);
    expect(fixture.calls.length).toBeLessThan(150);
    while (fixture.scheduler.nowMs < 1_200) await answer(true);
    expect(fixture.router.active).toBe(0);
  });

  it('probes all members in turn under a stream of new writes', async () => {
    const fixture = new Fixture({ maxOperations: 10_000, map: mapOf(3, SHARD, ['n2', 'n3', 'n4']) });
    fixture.hosted = false;
    let answered = 0;
    while (new Set(fixture.calls.map(({ to }) => to)).size < 3 && fixture.scheduler.nowMs < 3_000) {
      fixture.execute(plain);
      await fixture.run(0.3);
      for (const end = fixture.calls.length; answered < end; answered++)
        fixture.calls[answered]!.done({ kind: 'unsent' });
    }
    expect(fixture.scheduler.nowMs).toBeLessThan(100);
  });

  it('probes rarely while the local replica waits for a leader', async () => {
    const fixture = new Fixture();
    fixture.execute(plain);
    await fixture.run(4_000);
    expect(fixture.calls.length).toBeGreaterThan(0);
    expect(fixture.calls.length).toBeLessThan(20);
  });
});

describe('load statistics', () => {
  it('count locally executed requests, even after a timeout', async () => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.execute(plain);
    fixture.execute(get('k'));
    expect(fixture.load.counted).toEqual([]);
    fixture.replica.proposed[0]!.waiter.applied(STORED, 1 as never);
    fixture.replica.reads[0]!.ready();
    expect(fixture.load.counted).toEqual([`wrote ${SLOT} k`, `read ${SLOT} k`]);
    fixture.replica.follow('n2');
    fixture.execute({ ...get('k'), consistency: 'stale' } as KvRequest);
    expect(fixture.load.counted).toHaveLength(3);
    fixture.replica.lead();
    fixture.execute(plain);
    await fixture.run(60_000);
    fixture.replica.proposed.at(-1)!.waiter.applied(STORED, 1 as never);
    expect(fixture.load.counted).toHaveLength(4);
  });

  it.each<ProposalRejection>(['disk_full', 'overloaded'])('do not count rejected attempts (%s)', async (reason) => {
    const fixture = new Fixture();
    fixture.replica.lead();
    fixture.execute(plain);
    for (let i = 0; i < 10; i++) {
      fixture.replica.proposed.at(-1)!.waiter.rejected(reason);
      await fixture.run(100);
    }
    expect(fixture.replica.proposed).toHaveLength(11);
    fixture.replica.proposed.at(-1)!.waiter.applied(STORED, 1 as never);
    expect(fixture.load.counted).toEqual([`wrote ${SLOT} k`]);
  });

  it('do not count forwarded requests or unserved slots', async () => {
    const fixture = new Fixture();
    fixture.replica.follow('n2');
    fixture.execute(plain);
    fixture.hosted = false;
    fixture.execute(get('k'));
    expect(fixture.calls).toHaveLength(2);
    fixture.hosted = true;
    fixture.replica.lead();
    fixture.replica.notServing = FROZEN;
    fixture.replica.found = FROZEN;
    fixture.execute(plain);
    fixture.execute(get('k'));
    fixture.replica.reads[0]!.ready();
    expect(fixture.load.counted).toEqual([]);
  });
});

it('drops a write that waited through a long process pause', async () => {
  const fixture = new Fixture();
  const outcomes = fixture.execute(idempotent);
  fixture.maxMessageAgeMs = 900_000;
  fixture.replica.lead();
  fixture.router.wake();
  await fixture.run(0);
  expect(fixture.replica.proposed).toEqual([]);
  expect(errorOf(outcomes[0]!)).toMatchObject({
    code: 'unavailable',
    detail: expect.stringContaining('suspended or paused'),
  });
});
