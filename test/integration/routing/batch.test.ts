/** Batches, increments, touches and prefix deletes on a simulated cluster. */

import { afterEach, describe, expect, it, vi } from 'vitest';
import type { BatchOp, OpResult } from '../../../src/kv/api/index.ts';
import { DiskSpaceGuard } from '../../../src/kv/cluster/capacity/disk-space-guard.ts';
import { Rpc } from '../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { AppliedState } from '../../../src/raft/runtime/apply/applied-state.ts';
import { decodeMessages } from '../../../src/raft/transport/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { hasEntries } from '../../support/transport/raft-frames.ts';
import { requestedMethod } from '../../support/transport/rpc-frames.ts';
import { batch, call, followerOf, moveKey } from './http-calls.ts';

const MIB = 1_048_576;
const KEY_METHODS: readonly number[] = [Method.Write, Method.Get, Method.GetBundle];

const keys = (count: number, prefix = 'k'): string[] => Array.from({ length: count }, (_, i) => `${prefix}${i}`);
const put = (key: string): BatchOp => ({ op: 'put', key, value: key });
const get = (key: string): BatchOp => ({ op: 'get', key });
const incr = (key: string): BatchOp => ({ op: 'incr', key });
const statuses = (results: OpResult[]): number[] => results.map(({ status }) => status);
const values = (results: OpResult[]) => results.map(({ value }) => value);

/** Returns a function that lists the methods of the key requests forwarded so far. */
function spyOnForwards(): () => number[] {
  const spy = vi.spyOn(Rpc.prototype, 'call');
  return () => spy.mock.calls.map(([, method]) => method).filter((method) => KEY_METHODS.includes(method));
}

afterEach(() => vi.restoreAllMocks());

describe('a batch', () => {
  it('costs one forwarded message per shard and one entry per follower', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    await cluster.join('n4', ['n1']);
    await cluster.untilHealthy();
    await batch(cluster, 'n4', keys(10, 'find the leaders ').map(put));
    await cluster.scheduler.runFor(200);
    const forwards = spyOnForwards();
    const appends: number[] = [];
    cluster.network.filterRaft((frame) => {
      decodeMessages(Buffer.from(frame), (group, message) => {
        const entries = hasEntries(message) ? message.entries : [];
        if (group !== 0 && entries.length > 0) appends.push(entries.length);
      });
      return frame;
    });
    expect(statuses(await batch(cluster, 'n4', keys(200).map(put)))).toEqual(Array(200).fill(201));
    expect(values(await batch(cluster, 'n4', keys(200).map(get)))).toEqual(keys(200));
    expect(forwards()).toEqual([Method.Write, Method.Write, Method.GetBundle, Method.GetBundle]);
    expect(appends).toEqual([1, 1, 1, 1]);
  });

  it.each(['linearizable', 'session', 'stale'])(
    'runs operations on one key in order (%s)',
    { tags: 'slow' },
    async (consistency) => {
      const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
      const ops: BatchOp[] = [get('a'), incr('a'), get('a'), incr('a'), get('a'), { op: 'delete', key: 'a' }, get('a')];
      const results = await batch(cluster, followerOf(cluster, 1), ops, `?consistency=${consistency}`);
      expect(results.map(({ value, status }) => value ?? status)).toEqual([404, '1', '1', '2', '2', 200, 404]);
    },
  );

  it('resends only the rejected operations when a move splits it', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    const at = followerOf(cluster, 1);
    cluster.network.delayRpc((frame) => requestedMethod(frame) === Method.Write, 5_000);
    const forwards = spyOnForwards();
    // Both keys start on s1.
    const requests = ['b', 'c'].map((key) => {
      const write = { key: Buffer.from(key), condition: { kind: 'none' }, idempotency: null } as const;
      return { kind: 'incr', by: 1n, ttlMs: 0, ...write } as const;
    });
    const outcomes = cluster.node(at).kv.batch(requests, { timeoutMs: 8_000, noForward: false, requestId: 'test' });
    await moveKey(cluster, 'b', 's2');
    expect(forwards()).toEqual([Method.Write]);
    expect(await cluster.settle(outcomes)).toMatchObject([{ shard: 's2' }, { shard: 's1' }]);
    expect(values(await batch(cluster, at, [get('b'), get('c')]))).toEqual(['1', '1']);
  });

  it('resends only keyed operations after a lost reply, and holds back the successors of the others', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const at = followerOf(cluster, 1);
    await cluster.put(at, 'a', '0');
    const { call: send } = Rpc.prototype;
    const spy = vi.spyOn(Rpc.prototype, 'call').mockImplementation(function (this: Rpc, to, method, body, ms, done) {
      if (method !== Method.Write) return send.call(this, to, method, body, ms, done);
      spy.mockRestore();
      send.call(this, to, method, body, ms, () => done({ kind: 'lost' }));
    });
    const results = await batch(cluster, at, [incr('a'), incr('a'), { op: 'incr', key: 'b', idempotency_key: 'i' }]);
    expect(statuses(results)).toEqual([504, 503, 200]);
    expect(values(await batch(cluster, at, [get('a'), get('b')]))).toEqual(['1', '1']);
  });

  it('resends its keyed operations while the leader is silent', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const at = followerOf(cluster, 1);
    await cluster.put(at, 'a', '0');
    const { call: send } = Rpc.prototype;
    let attempts = 0;
    vi.spyOn(Rpc.prototype, 'call').mockImplementation(function (this: Rpc, ...call) {
      if (call[1] !== Method.Write || attempts++ > 0) send.apply(this, call);
    });
    const results = await batch(
      cluster,
      at,
      [incr('a'), { op: 'incr', key: 'b', idempotency_key: 'i' }],
      '?timeout=8s',
    );
    expect(statuses(results)).toEqual([504, 200]);
  });

  it('is retried as a whole after a lost reply', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const at = followerOf(cluster, 1);
    await cluster.put(at, 'a', '0');
    const { call: send } = Rpc.prototype;
    let attempts = 0;
    vi.spyOn(Rpc.prototype, 'call').mockImplementation(function (this: Rpc, to, method, body, ms, done) {
      const isLost = method === Method.Write && attempts++ === 0;
      send.call(this, to, method, body, ms, isLost ? () => done({ kind: 'lost' }) : done);
    });
    const results = await batch(
      cluster,
      at,
      keys(50).map((key) => ({ op: 'incr', key, idempotency_key: 'i' })),
    );
    expect([values(results), attempts]).toEqual([Array(50).fill('1'), 2]);
  });

  it('lets its deletions pass a shard that accepts no new data', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.put('n1', 'a', '0');
    vi.spyOn(DiskSpaceGuard.prototype, 'mayAppend').mockReturnValue(false);
    const results = await batch(cluster, 'n1', [put('b'), { op: 'delete', key: 'a' }], '?timeout=500ms');
    expect(results).toMatchObject([{ error: { reason: 'disk_full' } }, { deleted: true }]);
  });

  it('stops reading at 4 MiB, locally and on a peer, and still writes', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, replicas: 2 });
    for (const key of keys(8)) await cluster.put('n1', key, 'x'.repeat(MIB));
    const lookup = vi.spyOn(KvStateMachine.prototype, 'lookup');
    for (const at of cluster.machines.keys()) {
      lookup.mockClear();
      const results = await batch(cluster, at, [...keys(8).map(get), put(at)]);
      expect(statuses(results)).toEqual([200, 200, 200, 200, 429, 429, 429, 429, 201]);
      expect(lookup).toHaveBeenCalledTimes(4);
    }
  });

  it('does not buffer all the large values that it touches at once', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 2, shards: 1, raft: { rowCacheBytes: 64 * MIB } });
    for (const key of keys(30)) await cluster.put('n1', key, 'x'.repeat(MIB));
    await cluster.scheduler.runFor(500);
    const before = cluster.replica('n1', 1).applied;
    const endRound = vi.spyOn(AppliedState.prototype, 'endRound');
    const results = await batch(
      cluster,
      'n1',
      keys(30).map((key) => ({ op: 'touch', key, ttl: '1h' })),
    );
    expect(results.map(({ version }) => version)).toEqual(Array(30).fill(2));
    // Eight touches share an entry, and each entry has a round of its own.
    expect(new Set(endRound.mock.calls.map(([{ index }]) => index - before))).toEqual(new Set([1, 2, 3, 4]));
  });

  it('lets other writes pass while it works through large values', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 2, shards: 1 });
    for (const key of keys(30)) await cluster.put('n1', key, 'x'.repeat(MIB));
    const leader = cluster.leaderOf(1)!;
    const results = await batch(cluster, leader, [
      ...keys(30).map((key): BatchOp => ({ op: 'touch', key, ttl: '1h' })),
      // The second write on a key is sent when the first has been applied.
      { op: 'put', key: keys(30)[0]!, value: 'small' },
    ]);
    expect(Number(results[30]!.revision)).toBeLessThan(Number(results[29]!.revision));
  });
});

it('increments and touches a key over HTTP', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const send = (line: string, headers = {}) => call(cluster, followerOf(cluster, 1), line, '', headers);
  expect((await send('POST /v1/kv/n?op=touch&ttl=1s')).status).toBe(404);
  for (let i = 0; i < 2; i++) {
    const sum = await send('POST /v1/kv/n?op=incr&by=9223372036854775807', { 'Idempotency-Key': 'i' });
    expect(sum.json()).toEqual({ value: '9223372036854775807', revision: '1', version: 1 });
  }
  expect((await send('POST /v1/kv/n?op=incr', { 'Idempotency-Key': 'i' })).json().code).toBe('conflict');
  expect((await send('POST /v1/kv/n?op=incr')).json()).toMatchObject({ status: 409, code: 'not_a_number' });
  expect((await send('POST /v1/kv/n?op=touch&ttl=1s', { 'If-Match': '"7"' })).status).toBe(412);
  const touched = await send('POST /v1/kv/n?op=touch&ttl=1s', { 'If-Match': '"1"' });
  expect([touched.json(), touched.headers['etag']]).toEqual([{ revision: '2', version: 2 }, '"2"']);
  await cluster.scheduler.runFor(2_000);
  expect((await send('GET /v1/kv/n')).status).toBe(404);
});

it('rejects an increment whose amount is in the body, instead of adding 1', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const incr = async (body: string) => (await call(cluster, 'n1', 'POST /v1/kv/n?op=incr', body)).json();
  for (const body of ['5', '{"by":5}']) {
    expect(await incr(body)).toMatchObject({ status: 400, detail: expect.stringContaining('query parameters') });
  }
  expect(await incr('{}')).toMatchObject({ value: '1' });
});

it('deletes a prefix across shards, 1,000 keys at a time', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 2, shards: 3 });
  await batch(cluster, 'n1', keys(1_000, 'p/').map(put));
  await batch(cluster, 'n1', ['p', 'p/', 'p0'].map(put));
  const remove = async () => (await call(cluster, 'n1', 'DELETE /v1/kv?prefix=p/')).json();
  expect(await remove()).toEqual({ deleted: 1_000, more: true, cursor: expect.any(String) });
  expect(await remove()).toEqual({ deleted: 1, more: false });
  expect(await remove()).toEqual({ deleted: 0, more: false });
  expect((await call(cluster, 'n1', 'GET /v1/kv')).json().items).toMatchObject([{ key: 'p' }, { key: 'p0' }]);
});
