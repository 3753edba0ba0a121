import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { HeldWrites } from '../../../../src/kv/cluster/executor/held-writes.ts';
import { LocalExecutor } from '../../../../src/kv/cluster/executor/local-executor.ts';
import { LockQueues } from '../../../../src/kv/cluster/executor/lock-queue.ts';
import { Proposer } from '../../../../src/kv/cluster/executor/proposer.ts';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import type { Handler, Rpc } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { ProposalClock } from '../../../../src/kv/cluster/time/proposal-clock.ts';
import {
  decodeForwardReply,
  decodeGetRequest,
  decodeWriteRequest,
  encodeGetRequest,
  encodeRejection,
  encodeResultReply,
  encodeWriteRequest,
  REJECTIONS,
} from '../../../../src/kv/data/routing/forward-codec.ts';
import { serveForwarded } from '../../../../src/kv/data/routing/forward-service.ts';
import { decodeCommand, decodeLookup, encodeCommand, hasTtl } from '../../../../src/kv/storage/store/index.ts';
import { TxnTable } from '../../../../src/kv/storage/store/state/txn-table.ts';
import type { ProposalWaiter, ReadWaiter, ReplicaHost } from '../../../../src/raft/index.ts';
import { slotOfKey } from '../../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { newClusterClock } from '../../../support/cluster-clock.ts';
import { put } from '../../../support/sim-cluster.ts';
import { CountedRequests } from '../../reshard/load/counted-requests.ts';

const bytes = fc.uint8Array({ minLength: 1, maxLength: 64 }).map((array) => Buffer.from(array));

describe('the forwarding codec', () => {
  it('round-trips requests and replies', async () => {
    await fc.assert(
      fc.property(fc.nat(2 ** 32 - 1), fc.nat(16_383), fc.option(fc.nat(10_000)), bytes, (shard, slot, ageMs, key) => {
        const command = Buffer.concat([Buffer.alloc(10), key]);
        expect(decodeWriteRequest(encodeWriteRequest(shard, slot, command))).toEqual({
          shard,
          slot,
          command,
          deadlineMs: Infinity,
        });
        expect(decodeWriteRequest(encodeWriteRequest(shard, slot, command, shard))?.deadlineMs).toBe(shard);
        const request = { shard, maxStalenessMs: ageMs, sessionIndex: null, key };
        expect(decodeGetRequest(encodeGetRequest(request))).toEqual(request);
        const inSession = { shard, maxStalenessMs: null, sessionIndex: shard * slot, key };
        expect(decodeGetRequest(encodeGetRequest(inSession))).toEqual(inSession);
        for (const position of ['', '0.1-2a']) {
          const reply = decodeForwardReply(encodeResultReply(slot, key, position));
          expect(reply).toEqual({ kind: 'result', clockMs: slot, position, body: key });
        }
      }),
      { seed: 5 },
    );
    for (const reason of REJECTIONS) {
      expect(decodeForwardReply(encodeRejection(reason, 'n2'))).toEqual({ kind: 'rejected', reason, leader: 'n2' });
      expect(decodeForwardReply(encodeRejection(reason, null))).toEqual({ kind: 'rejected', reason, leader: null });
    }
  });

  it('is compatible with nodes that know no deadline', () => {
    const { command: sent } = decodeWriteRequest(encodeWriteRequest(1, 5, command(), Date.now()))!;
    expect(decodeCommand(sent)).toMatchObject({ command: { kind: 'put' } });
    const proposedBefore = encodeCommand(put('k', 'v') as never, Date.now());
    expect(decodeWriteRequest(encodeWriteRequest(1, 5, proposedBefore))?.deadlineMs).toBe(Infinity);
  });

  it('never decodes a malformed reply as a rejection', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 8 }), (array) => {
        const reply = decodeForwardReply(Buffer.from(array));
        if (reply.kind === 'rejected') expect(array[0] === 1 && array[1]! < REJECTIONS.length).toBe(true);
        else expect(reply.kind).toBe('unknown');
      }),
      { seed: 5, numRuns: 1_000 },
    );
  });
});

/** A service with one fake replica that records proposals and reads. */
function setup(replica: Record<string, unknown> = {}, synced = true) {
  const clock = new SimClock(new SimScheduler());
  const handlers = new Map<Method, Handler>();
  const proposed: { readonly data: Buffer; readonly waiter: ProposalWaiter }[] = [];
  const mustDefer = (write: Buffer): boolean => !synced && hasTtl(write);
  const reads: ReadWaiter[] = [];
  const load = new CountedRequests();
  const fake = {
    failure: null,
    halted: false,
    onHalt: () => () => {},
    group: 1,
    applied: 1,
    isLeader: true,
    isReadyLeader: true,
    leaderNode: 'n1',
    stalenessMs: () => 0,
    keepCurrent: () => null,
    machine: {
      txns: new TxnTable(),
      level: 1,
      handoffs: new Map(),
      clockMs: 77,
      serves: () => true,
      load: () => false,
      lookup: () => ({ kind: 'missing' }),
    },
    propose: (data: Buffer, waiter: ProposalWaiter) => proposed.push({ data, waiter }),
    read: (waiter: ReadWaiter) => reads.push(waiter),
    ...replica,
  };
  serveForwarded({
    host: {
      get: (group: number) => (group === 1 ? fake : undefined),
      maxMessageAgeMs: () => 0,
    } as unknown as ReplicaHost,
    rpc: { handle: (method: Method, handler: Handler) => handlers.set(method, handler) } as unknown as Rpc,
    maps: new ShardMapCache(),
    clusterClock: newClusterClock(clock, 3),
    executor: new LocalExecutor({
      clock,
      lockQueues: new LockQueues(clock),
      heldWrites: new HeldWrites(clock),
      coordinator: { execute: (_home, _txn, waiter) => waiter.unknown() },
      proposer: new Proposer({
        clock,
        proposalClockOf: () => ({ next: () => 123, mustDefer }) as unknown as ProposalClock,
        diskGuard: { mayAppend: () => true },
      }),
      load,
      diskGuard: { mayDelete: () => true },
    }),
  });
  const send = (method: Method, body: Buffer): Buffer[] => {
    const replies: Buffer[] = [];
    handlers.get(method)!('n2', body, (response) => replies.push(response as Buffer));
    return replies;
  };
  return { send, proposed, reads, counted: load.counted };
}

const NOT_SERVED = { kind: 'not_serving', slot: 5, state: 0, move: 0 };

const command = (): Buffer => encodeCommand(put('k', 'v') as never, 0);

describe('serveForwarded', () => {
  it('does not throw on arbitrary bytes', async () => {
    const { send } = setup();
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 40 }), (array) => {
        for (const body of [Buffer.from(array), Buffer.concat([Buffer.from([1, 0, 0, 0]), array])]) {
          send(Method.Write, body);
          send(Method.Get, body);
        }
      }),
      { seed: 6, numRuns: 500 },
    );
  });

  it.each([Method.Write, Method.Get, Method.WriteBundle, Method.GetBundle])(
    'replies with an error to a truncated request (method %i)',
    (method) => {
      expect(setup().send(method, Buffer.of(1))).toEqual([new Error('invalid request')]);
    },
  );

  it('does not modify the received frame', () => {
    const { send, proposed } = setup();
    const body = encodeWriteRequest(1, 5, command());
    const before = Buffer.from(body);
    send(Method.Write, body);
    expect(body.equals(before)).toBe(true);
    expect(decodeCommand(proposed[0]!.data)).toMatchObject({ timestampMs: 123 });
  });

  it.each([
    ['no replica', 2, {}, { kind: 'rejected', reason: 'no_replica', leader: null }],
    ['damaged', 1, { failure: 'checksum', halted: true }, { kind: 'rejected', reason: 'no_replica', leader: null }],
    [
      'not the leader',
      1,
      { isLeader: false, leaderNode: 'n3' },
      { kind: 'rejected', reason: 'not_leader', leader: 'n3' },
    ],
  ])('rejects a write: %s', (_, shard, replica, reply) => {
    const { send, proposed } = setup(replica);
    const [response] = send(Method.Write, encodeWriteRequest(shard, 5, command()));
    expect(decodeForwardReply(response!)).toEqual(reply);
    expect(proposed).toEqual([]);
  });

  it('rejects a write with a TTL until the clock is synced', () => {
    const { send, proposed } = setup({}, false);
    const withTtl = encodeCommand(put('k', 'v', { ttlMs: 500 }) as never, 0);
    const [response] = send(Method.Write, encodeWriteRequest(1, 5, withTtl));
    expect(decodeForwardReply(response!)).toEqual({ kind: 'rejected', reason: 'clock_unsynced', leader: 'n1' });
    send(Method.Write, encodeWriteRequest(1, 5, command()));
    expect(proposed).toHaveLength(1);
  });

  it('distinguishes rejected, unknown and applied writes', () => {
    const ends: [(waiter: ProposalWaiter) => void, object][] = [
      [(waiter) => waiter.rejected('overloaded'), { kind: 'rejected', reason: 'overloaded' }],
      [(waiter) => waiter.unknown(), { kind: 'unknown' }],
      [(waiter) => waiter.applied({ kind: 'missing' }, 1 as never), { kind: 'result', clockMs: 77 }],
    ];
    for (const [end, reply] of ends) {
      const { send, proposed } = setup();
      const replies = send(Method.Write, encodeWriteRequest(1, 5, command()));
      expect(replies).toEqual([]);
      end(proposed[0]!.waiter);
      expect(replies.map(decodeForwardReply)).toMatchObject([reply]);
    }
  });

  it('waits for the read barrier and enforces the maximum staleness', () => {
    const { send, reads } = setup();
    const get = { shard: 1, maxStalenessMs: null, sessionIndex: null, key: Buffer.from('k') };
    const replies = send(Method.Get, encodeGetRequest(get));
    expect(replies).toEqual([]);
    reads[0]!.ready();
    const reply = decodeForwardReply(replies[0]!);
    expect(reply.kind === 'result' && decodeLookup(reply.body)).toEqual({ kind: 'missing' });
    const old = setup({ isLeader: false, stalenessMs: () => 600 });
    const rejected = old.send(Method.Get, encodeGetRequest({ ...get, maxStalenessMs: 500 }));
    expect(decodeForwardReply(rejected[0]!)).toMatchObject({ kind: 'rejected', reason: 'too_stale' });
    expect(old.send(Method.Get, encodeGetRequest({ ...get, maxStalenessMs: 700 }))).toHaveLength(1);
    // A leader falls back to a linearizable read.
    const leader = setup({ stalenessMs: () => 600 });
    const deferred = leader.send(Method.Get, encodeGetRequest({ ...get, maxStalenessMs: 500 }));
    expect([deferred.length, leader.reads.length]).toEqual([0, 1]);
    leader.reads[0]!.ready();
    expect(decodeForwardReply(deferred[0]!)).toMatchObject({ kind: 'result' });
  });

  it('counts executed requests as load, but not rejected ones', () => {
    const slot = slotOfKey(Buffer.from('k'));
    const { send, proposed, reads, counted } = setup();
    for (let i = 0; i < 3; i++) send(Method.Write, encodeWriteRequest(1, slot, command()));
    proposed[0]!.waiter.rejected('disk_full');
    proposed[1]!.waiter.applied(NOT_SERVED, 1 as never);
    proposed[2]!.waiter.applied({ kind: 'stored', created: true, revision: 7, version: 1 }, 2 as never);
    send(Method.Get, encodeGetRequest({ shard: 1, maxStalenessMs: null, sessionIndex: null, key: Buffer.from('k') }));
    reads[0]!.ready();
    expect(counted).toEqual([`wrote ${slot} k`, `read ${slot} k`]);
    const follower = setup({ isLeader: false, stalenessMs: () => 600 });
    follower.send(Method.Write, encodeWriteRequest(1, slot, command()));
    follower.send(
      Method.Get,
      encodeGetRequest({ shard: 1, maxStalenessMs: 500, sessionIndex: null, key: Buffer.from('k') }),
    );
    const none = {
      level: 1,
      handoffs: new Map(),
      clockMs: 77,
      serves: () => false,
      stateOf: () => 0,
      moveOf: () => 0,
      load: () => false,
      lookup: () => NOT_SERVED,
    };
    const gone = setup({ machine: none });
    gone.send(Method.Write, encodeWriteRequest(1, slot, command()));
    gone.send(
      Method.Get,
      encodeGetRequest({ shard: 1, maxStalenessMs: 500, sessionIndex: null, key: Buffer.from('k') }),
    );
    expect([follower.counted, gone.counted]).toEqual([[], []]);
  });
});
