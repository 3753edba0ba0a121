/** What a lock costs a client that reuses its leases, and that no acquisition is affected by an earlier one. */
import { expect, test } from 'vitest';
import type { HttpRequest, Lock, LockOptions, QuorateClient } from '../../../src/kv/client/index.ts';
import type { SimCluster } from '../scenarios/helpers.ts';
import { simulate, TappedClient } from './tapped-client.ts';

const CYCLES = 150;

const leaseOf = ({ value }: Lock): string => JSON.parse(value).id;
const commits = (cluster: SimCluster): number =>
  [1, 2].reduce((sum, shard) => sum + cluster.replica(cluster.leaderOf(shard)!, shard).lastIndex, 0);

/** Leaves an idle lease for the lock `l`, and returns its last acquisition. */
async function warmUp(client: QuorateClient, options?: LockOptions): Promise<Lock> {
  await client.withLock('l', () => {}, options);
  return client.withLock('l', (lock) => lock, options);
}

test.each([
  ['one name', 2, true, (client: QuorateClient) => client.withLock('l', () => {})],
  ['new names', 2, true, (client: QuorateClient, i: number) => client.withLock(`l${i}`, () => {})],
  ['new names, without routing', 2, false, (client: QuorateClient, i: number) => client.withLock(`l${i}`, () => {})],
  ['a lock that is taken', 1, true, (client: QuorateClient) => client.tryLock('taken')],
])('with %s, a cycle takes about %i commits and requests', { tags: 'slow' }, (_, cost, direct, cycle) =>
  simulate(async ({ cluster, other, sleep }) => {
    await other.lock('taken');
    const { client, sent } = new TappedClient(cluster, { direct });
    const before = commits(cluster);
    for (let i = 0; i < CYCLES; i++) await cycle(client, i);
    await sleep(100);
    expect((commits(cluster) - before) / CYCLES).toBeLessThan(cost + 0.15);
    expect(sent.length / CYCLES).toBeLessThan(cost + 0.1);
  }),
);

test('takes any first lock without a transaction across shards', () =>
  simulate(async ({ cluster, client }) => {
    const names = ['a', 'b', 'c', 'd', '/odd//name', 'a+b c&d', Buffer.alloc(1_024, 0xfe), '{tag}x'];
    for (const name of names) await client.lock(name);
    const count = (mode: 'single' | 'parallel') =>
      cluster.nodes.reduce((sum, { transactions }) => sum + transactions.coordinator.attempts[mode].committed, 0);
    expect([count('single'), count('parallel')]).toEqual([2 * names.length, 0]);
  }));

test('gives each acquisition of a reused lease its own value and signal', () =>
  simulate(async ({ client, other }) => {
    const old = await warmUp(client);
    const blocker = await other.lock('l');
    const lock = await client.lock('l', { onQueued: () => void blocker.release() });
    await old.release();
    expect([leaseOf(lock), old.held, lock.held, lock.signal.aborted]).toEqual([leaseOf(old), false, true, false]);
    const isHeld = async ({ key, value }: Lock) =>
      (await other.txn().ifHeld({ key, value }).get(key).commit()).succeeded;
    expect([await isHeld(old), await isHeld(lock)]).toEqual([false, true]);
  }));

test('does not share a lease between locks that are held together, or that differ in their TTL', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    const idle = leaseOf(await warmUp(client));
    expect(leaseOf(await client.lock('{l}a', { ttl: '5s' }))).not.toBe(idle);
    expect(leaseOf(await client.lock('l'))).toBe(idle);
    expect(await client.tryLock('l')).toBeNull();
    expect(await client.inspectLock('l')).not.toBeNull();
  }),
);

test.each(['POST', 'DELETE'])(
  'a %s that arrives after its retry does not affect a later acquisition',
  { tags: 'slow' },
  (method) =>
    simulate(async ({ cluster, client, tap, sleep }) => {
      await warmUp(client);
      let delayed: HttpRequest | undefined;
      tap.intercept = (request, forward) => {
        if (delayed !== undefined || request.method !== method || !request.url.includes('/locks/')) return forward();
        delayed = request;
        return Promise.reject(new Error('timed out'));
      };
      await client.withLock('l', () => {});
      const successor = await client.lock(method === 'POST' ? '{l}other' : 'l');
      await sleep(100);
      await cluster.http.send(delayed!);
      expect((await client.inspectLock('l'))?.token).toBe(method === 'POST' ? undefined : successor.token);
    }),
);

test('gets a free lock although its idle lease has been revoked', { tags: 'slow' }, () =>
  simulate(async ({ client, other }) => {
    await other.revokeLease(leaseOf(await warmUp(client)));
    expect((await client.tryLock('l'))?.held).toBe(true);
  }),
);

test('lets an idle lease expire, and renews one that is used again', { tags: 'slow' }, () =>
  simulate(async ({ client, other, tap, sleep }) => {
    const options = { ttlMs: 3_000 };
    const idle = leaseOf(await warmUp(client, options));
    await sleep(1_500);
    const lock = await client.lock('l', options);
    await sleep(5_000);
    expect([leaseOf(lock), lock.held]).toEqual([idle, true]);
    await client.withLock('{l}a', () => {}, options);
    await lock.release();
    expect(await other.inspectLease(idle)).not.toBeNull();
    tap.sent.length = 0;
    await sleep(5_000);
    expect([tap.sent, await other.inspectLease(idle)]).toEqual([[], null]);
  }),
);

test('releases with the token', { tags: 'slow' }, () =>
  simulate(async ({ tap, client }) => {
    const lock = await client.lock('l');
    await lock.release();
    const releases = tap.sent.filter(({ method, url }) => method === 'DELETE' && url.includes('/locks/'));
    expect(releases.map(({ url }) => new URL(url).searchParams.get('token'))).toEqual([`${lock.token}`]);
    expect(await client.get('l')).toBeNull();
  }),
);
