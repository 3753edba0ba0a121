/** How the client waits for a lock: in order, at a constant cost, and through failures. */
import { expect, test } from 'vitest';
import {
  type HttpRequest,
  type Lock,
  type LockOptions,
  LockTimeout,
  NotSent,
  OutcomeUnknown,
  type QuorateClient,
} from '../../../src/kv/client/index.ts';
import { breakLock, simulate, TappedClient } from './tapped-client.ts';

const isAcquire = ({ method, url }: HttpRequest) => method === 'POST' && url.includes('/v1/locks/');
const isPoll = ({ url }: HttpRequest) => url.includes('wait=');

/** Resolves once the request has its place. */
const enqueue = (client: QuorateClient, options: LockOptions = {}) =>
  new Promise<{ lease: string; granted: Promise<Lock> }>((resolve) => {
    const granted = client.lock('l', { ...options, onQueued: (lease) => resolve({ lease, granted }) });
  });

/** Delivers the next request for the lock, and then nothing in either direction for 12 s. */
function failAfterRequest(tap: TappedClient, sleep: (delayMs: number) => Promise<void>): void {
  tap.intercept = async (request, forward) => {
    if (!isAcquire(request)) return forward();
    tap.intercept = ({ timeoutMs }) => sleep(timeoutMs).then(() => Promise.reject(new Error('timed out')));
    void sleep(12_000).then(() => (tap.intercept = null));
    forward().catch(() => {});
    return tap.intercept(request, forward);
  };
}

test('serves waiters in order, with as many requests per handover for 150 as for 10', { tags: 'slow' }, async () => {
  const counts: number[] = [];
  for (const count of [10, 150]) {
    await simulate(async ({ client, tap, sleep }) => {
      // Renewals and repeated polls depend on the time that passes, not on handovers.
      const options = { ttl: '1h' };
      const isRepeat = (request: HttpRequest) => isPoll(request) && polled.has(request.url.split('/v1/')[1]!);
      let lock = await client.lock('l', options);
      const waiters = [];
      for (let i = 0; i < count; i++) waiters.push(await enqueue(client, options));
      await sleep(10);
      expect(await client.inspectLock('l')).toEqual({ holder: '', token: lock.token, waiters: count });
      const polled = new Set(tap.sent.splice(0).map(({ url }) => url.split('/v1/')[1]));
      const sinceMs = tap.clock.monotonicMs();
      for (const { granted } of waiters.slice(0, 5)) lock = await lock.release().then(() => granted);
      // A waiter that a handover woke in vain would repeat its poll each time, not only once in 5 s.
      expect(tap.clock.monotonicMs() - sinceMs).toBeLessThan(1_000);
      expect(tap.sent.filter(isRepeat).length).toBeLessThan(count / 2);
      counts.push(tap.sent.filter((request) => !isRepeat(request)).length / 5);
      // This would never end if a later waiter were served first.
      for (const { granted } of waiters.slice(5)) lock = await lock.release().then(() => granted);
    });
  }
  expect(counts[1]).toBe(counts[0]);
  expect(counts[0]).toBeLessThanOrEqual(2);
});

test('takes four requests without contention, and leaves no lease behind', () =>
  simulate(async ({ client, other, tap }) => {
    const responses: Promise<unknown>[] = [];
    tap.intercept = (_, forward) => {
      const response = forward();
      responses.push(response);
      return response;
    };
    const value = await client.withLock('/odd//name', (lock) => lock.value, { holder: 'é "\n' });
    client.close();
    expect(tap.sent.map(({ method }) => method)).toEqual(['POST', 'POST', 'DELETE', 'DELETE']);
    // The caller does not wait for the revocation.
    await Promise.all(responses);
    expect(await other.inspectLease(JSON.parse(value).id)).toBeNull();
    expect(await other.inspectLock('/odd//name')).toBeNull();
  }));

test.each([
  ['free', false],
  ['released meanwhile', true],
])('gets a lock that is %s when the network fails for 12 s after the request', { tags: 'slow' }, (_, isTaken) =>
  simulate(async ({ client, other, tap, sleep }) => {
    const held = isTaken ? await other.lock('l') : null;
    failAfterRequest(tap, sleep);
    const sinceMs = tap.clock.monotonicMs();
    const granted = client.lock('l', { ttl: '60s' });
    await sleep(1_000);
    await enqueue(other);
    await held?.release();
    expect((await granted).held).toBe(true);
    expect(tap.clock.monotonicMs() - sinceMs).toBeLessThan(16_000);
    expect(await other.inspectLock('l')).toMatchObject({ waiters: 1 });
  }),
);

test('frees a lock that tryLock got without knowing, once the network is back', { tags: 'slow' }, () =>
  simulate(async ({ client, other, tap, sleep }) => {
    failAfterRequest(tap, sleep);
    await expect(client.tryLock('l', { ttl: '1h' })).rejects.toThrow(OutcomeUnknown);
    await other.lock('l', { waitMs: 15_000 });
  }),
);

test.each(['dies', 'goes silent'])('keeps its place when its node %s', { tags: 'slow' }, (how) =>
  simulate(async ({ cluster, other, sleep }) => {
    // As the nodes advertise them, or each node would count as two.
    const tap = new TappedClient(cluster, { endpoints: ['n1', 'n2', 'n3'].map((id) => `http://${id}:80`) });
    const held = await other.lock('l');
    const { lease, granted } = await enqueue(tap.client);
    await enqueue(other);
    const node = new URL(tap.sent.findLast(isPoll)!.url).hostname;
    if (how === 'dies') cluster.kill(node);
    else cluster.machines.get(node)!.clock!.pause();
    const sinceMs = tap.clock.monotonicMs();
    await sleep(100);
    void held.release();
    expect(JSON.parse((await granted).value).id).toBe(lease);
    expect(tap.clock.monotonicMs() - sinceMs).toBeLessThan(8_000);
  }),
);

test('appends nothing to a log while it waits, apart from renewals', { tags: 'slow' }, () =>
  simulate(async ({ cluster, client, other, tap, sleep }) => {
    await other.lock('l', { ttl: '1h' });
    const entries = () => [1, 2].map((shard) => cluster.node('n1').host.get(shard)!.lastIndex);
    await enqueue(client, { ttl: '1h' });
    await sleep(3_000);
    const before = entries();
    await sleep(8_000);
    expect([tap.sent.filter(isPoll).length, entries()]).toEqual([3, before]);
  }),
);

test(
  'keeps its place if its lease survives an outage that a holder would have counted as a loss',
  { tags: 'slow' },
  () =>
    simulate(async ({ client, other, tap, sleep }) => {
      const held = await other.lock('l');
      const { lease, granted } = await enqueue(client, { ttl: '20s' });
      tap.intercept = () => Promise.reject(new NotSent('unreachable'));
      await held.release();
      await sleep(18_300);
      tap.intercept = null;
      const lock = await granted;
      expect([JSON.parse(lock.value).id, lock.held]).toEqual([lease, true]);
    }),
);

test('queues again with a new lease if its lease ends', { tags: 'slow' }, () =>
  simulate(async ({ client, other }) => {
    const held = await other.lock('l');
    const first = await enqueue(client);
    const second = await enqueue(other);
    await other.revokeLease(first.lease);
    await held.release();
    await (await second.granted).release();
    expect(JSON.parse((await first.granted).value).id).not.toBe(first.lease);
  }),
);

test('has left the queue when it rejects, so that the client can be closed', { tags: 'slow' }, () =>
  simulate(async ({ client, other }) => {
    await other.lock('l');
    const controller = new AbortController();
    const aborted = await enqueue(client, { signal: controller.signal });
    await expect(client.lock('l', { waitMs: 200 })).rejects.toThrow(LockTimeout);
    expect(await client.tryLock('l')).toBeNull();
    controller.abort('why');
    await expect(aborted.granted).rejects.toBe('why');
    client.close();
    expect(await other.inspectLock('l')).toMatchObject({ waiters: 0 });
  }),
);

test('does not count a broken lock as held when a delayed request has acquired it again', () =>
  simulate(async ({ cluster, client, tap }) => {
    const lock = await client.lock('l');
    await breakLock(cluster, lock);
    await cluster.http.send(tap.sent.find(isAcquire)!);
    expect(`${(await client.get('l'))?.value}`).toBe(lock.value);
    expect((await client.txn().ifHeld(lock).put('data', '').commit()).succeeded).toBe(false);
  }));
