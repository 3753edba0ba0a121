/** Locks and elections under lost responses, pauses, clock jumps and failover. */
import { once } from 'node:events';
import { expect, test } from 'vitest';
import { type Lock, LockLost, LockTimeout, NotSent, type QuorateClient } from '../../../src/kv/client/index.ts';
import { unwrap } from '../scenarios/helpers.ts';
import { breakLock, loseResponse, simulate } from './tapped-client.ts';

const TTL = { ttlMs: 3_000 };
const guardedWrite = async (client: QuorateClient, lock: Lock) =>
  (await client.txn().ifHeld(lock).put('data', `${lock.token}`).commit()).succeeded;

test('admits one holder at a time, with rising tokens, across a reshard and a failover', { tags: 'slow' }, () =>
  simulate(async ({ cluster, client, sleep }) => {
    const log: bigint[] = [];
    const work = async ({ token }: Lock) => {
      log.push(token);
      await sleep(4_000);
      log.push(token);
    };
    const workers = Promise.all([1, 2, 3, 4].map(() => client.withLock('a', work, TTL)));
    await sleep(500);
    const before = await client.get('a');
    unwrap(await cluster.node('n1').admin.reshard({ shards: 1, dry_run: false }, 5_000));
    await sleep(6_000);
    expect([before?.shard, (await client.get('a'))?.shard]).toEqual(['s2', 's1']);
    cluster.kill(cluster.leaderOf(1)!);
    await workers;
    expect(log).toEqual(log.toSorted((a, b) => Number(a - b)));
    expect(new Set(log).size).toBe(4);
  }),
);

test('does not trust an acquisition whose response arrives after it has expired', { tags: 'slow' }, () =>
  simulate(async ({ client, other, tap }) => {
    tap.intercept = async (request, forward) => {
      if (!request.url.includes('/v1/locks/')) return forward();
      tap.clock.pause();
      return forward().finally(() => other.lock('l').then(() => tap.clock.resume()));
    };
    expect(await client.tryLock('l', { ttlMs: 1_000 })).toBeNull();
    expect(await other.get('l')).not.toBeNull();
  }),
);

test('keeps a slow acquisition that is still valid', { tags: 'slow' }, () =>
  simulate(async ({ client, tap, sleep }) => {
    tap.interceptOnce((_, forward) => sleep(2_000).then(forward));
    expect((await client.tryLock('l', { ttlMs: 1_000 }))?.held).toBe(true);
  }),
);

test.each(['pause', 'suspend'] as const)('fences a holder after a %s', { tags: 'slow' }, (how) =>
  simulate(async ({ client, other, tap }) => {
    const old = await client.lock('l', TTL);
    tap.clock[how]();
    const successor = await other.lock('l', TTL);
    expect(old.signal.aborted).toBe(false);
    expect(successor.token).toBeGreaterThan(old.token);
    expect([await guardedWrite(other, old), await guardedWrite(other, successor)]).toEqual([false, true]);
    expect(old.held).toBe(false);
  }),
);

test('keeps a lock through a jump of all clocks, and fences a holder whose key is removed', { tags: 'slow' }, () =>
  simulate(async ({ cluster, client, other }) => {
    const old = await client.lock('l', { ttl: '2m' });
    for (const { clock } of cluster.machines.values()) clock!.jumpWall(180_000);
    expect(await guardedWrite(client, old)).toBe(true);
    await breakLock(cluster, old);
    expect((await other.lock('l')).token).toBeGreaterThan(old.token);
    expect([old.held, await guardedWrite(client, old)]).toEqual([true, false]);
    await once(old.signal, 'abort');
    expect(old.signal.reason.message).toBe('lock l was lost: its key expired or was changed');
  }),
);

test('signals the loss of a lock whose key is overwritten, and leaves that key alone', { tags: 'slow' }, () =>
  simulate(async ({ cluster, client, other }) => {
    const lock = await client.lock('l', TTL);
    await breakLock(cluster, lock);
    await other.put('l', lock.value);
    await once(lock.signal, 'abort');
    expect(lock.signal.reason).toBeInstanceOf(LockLost);
    await lock.release();
    expect(await other.get('l')).not.toBeNull();
  }),
);

test('a late release does not remove the successor', { tags: 'slow' }, () =>
  simulate(async ({ client, other, tap }) => {
    const old = await client.lock('l', TTL);
    const successor = other.lock('l', TTL);
    tap.interceptOnce((_, forward) => successor.then(forward));
    await old.release();
    expect(`${(await other.get('l'))?.value}`).toBe((await successor).value);
  }),
);

test('signals the loss to a disconnected holder before a successor starts', { tags: 'slow' }, () =>
  simulate(async ({ client, other, tap }) => {
    const work = client.withLock(
      'l',
      async ({ signal }) => {
        tap.intercept = () => Promise.reject(new NotSent('rejected'));
        await other.lock('l');
        expect(signal.aborted).toBe(true);
      },
      TTL,
    );
    await expect(work).rejects.toThrow(LockLost);
  }),
);

test('withLock reports a takeover between two renewals', () =>
  simulate(async ({ cluster, client, other }) => {
    const takeOver = (lock: Lock) => breakLock(cluster, lock).then(() => other.lock('l'));
    await expect(client.withLock('l', takeOver)).rejects.toThrow(LockLost);
    expect(await other.get('l')).not.toBeNull();
  }));

test('withLock succeeds if the response to its release is lost', { tags: 'slow' }, () =>
  simulate(({ client, tap }) => client.withLock('l', () => tap.interceptOnce(loseResponse))),
);

test('withLock succeeds if the lock expires during a slow release', () =>
  simulate(async ({ client, tap, sleep }) => {
    const work = async () => {
      await sleep(900);
      tap.interceptOnce((_, forward) => sleep(2_400).then(forward));
    };
    await client.withLock('l', work, TTL);
  }));

test.each([0, 5_000])(
  'still owns the lock %i ms after a renewal with an unknown outcome',
  { tags: 'slow' },
  (laterMs) =>
    simulate(async ({ client, tap, sleep }) => {
      const lock = await client.lock('l', TTL);
      tap.intercept = loseResponse;
      await sleep(1_800);
      tap.intercept = null;
      await sleep(laterMs);
      expect(lock.held).toBe(true);
      await lock.release();
      expect(await client.get('l')).toBeNull();
    }),
);

test('stops waiting at waitMs, on abort and on close', { tags: 'slow' }, () =>
  simulate(async ({ client, other, sleep }) => {
    await other.lock('l', { waitMs: 0 });
    await expect(client.lock('l', { waitMs: 500 })).rejects.toThrow(LockTimeout);
    const controller = new AbortController();
    void sleep(500).then(() => controller.abort('why'));
    await expect(client.lock('l', { signal: controller.signal })).rejects.toBe('why');
    void sleep(500).then(() => client.close());
    await expect(client.lock('l')).rejects.toThrow('the client was closed');
  }),
);

test('releases a lock whose acquisition was aborted in flight', () =>
  simulate(async ({ client, tap }) => {
    const controller = new AbortController();
    tap.intercept = ({ url }, forward) => forward().finally(() => url.includes('/locks/') && controller.abort('why'));
    await expect(client.lock('l', { signal: controller.signal })).rejects.toBe('why');
    expect(await client.get('l')).toBeNull();
  }));

test('an election reports each leader once, regardless of renewals', { tags: 'slow' }, () =>
  simulate(async ({ client, other, sleep }) => {
    const election = client.election('e');
    const leaders = election.observe();
    const next = async () => (await leaders.next()).value;
    expect([await next(), await election.leader()]).toEqual([null, null]);
    const ada = await election.campaign('ada', TTL);
    const bob = other.election('e').campaign('bob');
    await sleep(4_000);
    expect(await election.leader()).toBe('ada');
    await ada.release();
    await (await bob).release();
    expect([await next(), await next(), await next()]).toEqual(['ada', 'bob', null]);
  }),
);

test('an election rejects a key that is not a lock', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    await client.putJson('e', { name: 'ada' });
    await expect(client.election('e').leader()).rejects.toThrow('the value of e is not a lock');
  }),
);

test('withLock reports that its lock was broken on purpose', () =>
  simulate(async ({ client, other }) => {
    const takeOver = ({ value }: Lock) => other.admin.endLease(JSON.parse(value).id).then(() => other.lock('l'));
    await expect(client.withLock('l', takeOver)).rejects.toThrow(LockLost);
  }));
