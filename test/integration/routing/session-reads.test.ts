/** Session reads on a simulated cluster. With two shards, the keys `b` and `c` start on s1, and `a` on s2. */

import { afterEach, describe, expect, it, vi } from 'vitest';
import { parseSessionToken, SessionVector } from '../../../src/kv/api/data/session-token.ts';
import { Replica } from '../../../src/raft/runtime/replica.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { dropMessages, hasEntries } from '../../support/transport/raft-frames.ts';
import { call, followerOf, moveKey } from './http-calls.ts';

const inSession = (token: string) => ({ 'X-Quorate-Session': token });
const vectorOf = (token: string): SessionVector => new SessionVector().merge(parseSessionToken(token)!.vector);

/** The ways to read `b`. Each resolves to its value. */
const READERS: Record<string, (cluster: SimCluster, at: string, token: string) => Promise<string>> = {
  get: async (cluster, at, token) =>
    (await call(cluster, at, 'GET /v1/kv/b?consistency=session', '', inSession(token))).text,
  list: async (cluster, at, token) =>
    (await call(cluster, at, 'GET /v1/kv?prefix=b&consistency=session', '', inSession(token))).json().items[0]?.value,
  async batch(cluster, at, token) {
    const body = { ops: [{ op: 'get', key: 'b' }] };
    return (await call(cluster, at, 'POST /v1/batch?consistency=session', body, inSession(token))).json().results[0]
      .value;
  },
};

/** Starts a cluster in which every replica of s1 has `b` = `old`. */
async function start(options: { nodes?: number; shards?: number } = {}, query = '') {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  const { token } = await call(cluster, 'n1', `PUT /v1/kv/b${query}`, 'old');
  await cluster.scheduler.runFor(500);
  return { cluster, token, leader: cluster.leaderOf(1)!, follower: followerOf(cluster, 1) };
}

/** Withholds the log of s1 from a node, which still receives heartbeats. */
function lag(cluster: SimCluster, node: string): void {
  cluster.network.filterRaft((frame, _from, to) => (to === node ? dropMessages(frame, 1, hasEntries) : frame));
}

afterEach(() => vi.restoreAllMocks());

describe.each(Object.entries(READERS))('a session %s', (_, read) => {
  it('needs no quorum round on any node, with or without a replica', async () => {
    const { cluster, token } = await start({ nodes: 4 });
    const confirm = vi.spyOn(Replica.prototype, 'read');
    for (const id of cluster.machines.keys()) expect(await read(cluster, id, token)).toBe('old');
    expect(confirm).not.toHaveBeenCalled();
  });

  it('sees its own write at a lagging follower', { tags: 'slow' }, async () => {
    const { cluster, token, follower } = await start();
    lag(cluster, follower);
    const written = await call(cluster, follower, 'PUT /v1/kv/b', 'new');
    expect(await read(cluster, follower, token)).toBe('old');
    expect(await read(cluster, follower, written.token)).toBe('new');
  });

  it("sees a write to a slot's new owner at the old owner's lagging follower", { tags: 'slow' }, async () => {
    const { cluster, token, leader, follower } = await start();
    lag(cluster, follower);
    const { maps } = cluster.node(follower);
    const outdated = [vi.spyOn(maps, 'offer').mockReturnValue(), vi.spyOn(maps, 'hintOwner').mockReturnValue()];
    await moveKey(cluster, 'b', 's2');
    await cluster.until(() => cluster.node(leader).maps.epoch > maps.epoch, 'the new owner to be published');
    const written = await call(cluster, leader, 'PUT /v1/kv/b', 'new');
    expect(written.json().shard).toBe('s2');
    expect(await read(cluster, follower, token)).toBe('old');
    cluster.scheduler.after(100, () => {
      for (const spy of outdated) spy.mockRestore();
      maps.offer(cluster.node(leader).maps.map!, [], []);
    });
    expect(await read(cluster, follower, written.token)).toBe('new');
  });

  it('does not report a key as expired because the follower missed its renewal', { tags: 'slow' }, async () => {
    const { cluster, token, leader, follower } = await start({}, '?ttl=1s');
    lag(cluster, follower);
    await call(cluster, leader, 'POST /v1/kv/b?op=touch&ttl=1h');
    await cluster.scheduler.runFor(3_000);
    expect(await read(cluster, follower, token)).toBe('old');
  });
});

it('is served by an isolated replica for 10 s at most', { tags: 'slow' }, async () => {
  const { cluster, token, follower } = await start();
  const read = () => call(cluster, follower, 'GET /v1/kv/b?consistency=session&timeout=1s', '', inSession(token));
  cluster.isolate(follower);
  await cluster.scheduler.runFor(5_000);
  expect(await read()).toMatchObject({ status: 200, text: 'old' });
  await cluster.scheduler.runFor(6_000);
  expect((await read()).status).toBe(503);
});

describe('a session token', () => {
  it('covers the state behind every response, and the token of the request', { tags: 'slow' }, async () => {
    const { cluster, leader, follower } = await start();
    const { token } = await call(cluster, leader, 'PUT /v1/kv/a');
    const requests: [string, object?][] = [
      ['GET /v1/kv/c'],
      ['GET /v1/kv/b', { 'If-None-Match': '*' }],
      ['PUT /v1/kv/b', { 'If-None-Match': '*' }],
      ['PUT /v1/kv/b', { 'Idempotency-Key': 'replayed' }],
      ['GET /v1/kv'],
      ['DELETE /v1/kv?prefix=b'],
    ];
    for (const [line, headers] of requests) {
      for (const at of [leader, follower]) {
        const { indexes } = vectorOf((await call(cluster, at, line, '', { ...headers, ...inSession(token) })).token);
        expect(indexes.get(1), line).toBe(cluster.replica(leader, 1).applied);
        expect(indexes.get(2), line).toBe(vectorOf(token).indexes.get(2));
      }
    }
  });

  it('trades a retired shard for an epoch', { tags: 'slow' }, async () => {
    const { cluster } = await start();
    const before = await call(cluster, 'n1', 'GET /v1/kv');
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 1, dry_run: false }, 8_000)));
    await cluster.until(() => cluster.nodes.every(({ maps }) => maps.retired.length > 0), 'a shard to retire');
    const after = vectorOf((await call(cluster, 'n1', 'GET /v1/kv/a', '', inSession(before.token))).token);
    expect([after.epoch, after.indexes.size]).toEqual([cluster.node('n1').maps.epoch, 1]);
  });

  it('makes a read linearizable on a node that has not reached its epoch', { tags: 'slow' }, async () => {
    const { cluster, token, leader, follower } = await start();
    lag(cluster, follower);
    await call(cluster, leader, 'PUT /v1/kv/b', 'new');
    expect(await READERS['get']!(cluster, follower, token.replace('.0.', '.zz.'))).toBe('new');
  });

  it('is rejected, with nothing applied, if it is malformed, oversized or foreign', async () => {
    const { cluster, token } = await start();
    for (const invalid of ['x', `${token}.`, token + '.1-1'.repeat(300), '1.other.0']) {
      const problem = (await call(cluster, 'n1', 'PUT /v1/kv/b', 'new', inSession(invalid))).json();
      expect(problem).toMatchObject({ status: 400, detail: expect.stringContaining('X-Quorate-Session') });
    }
    expect(await cluster.value('n1', 'b')).toBe('old');
  });
});
