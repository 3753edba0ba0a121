/** The client's leases: renewal in the background, their loss, and keys that are written with them. */
import { once } from 'node:events';
import { expect, test } from 'vitest';
import { LeaseLost, NotSent } from '../../../src/kv/client/index.ts';
import { loseResponse, simulate } from './tapped-client.ts';

const TTL = { ttlMs: 3_000 };

test('keeps the keys of calls, batches and transactions alive unchanged, until it is revoked', () =>
  simulate(async ({ client, other, sleep }) => {
    const lease = await client.lease({ ttl: '1s' });
    const { id } = lease;
    const binary = Buffer.of(0xff);
    const { revision } = await client.put('a', '1', { lease });
    await client.batch([{ op: 'put', key: 'b', value: '', lease: id }]);
    await client.txn().putJson('c', [], { lease }).put(binary, '', { lease }).commit();
    await client.put('plain', '');
    await sleep(2_500);
    expect(await other.get('a')).toMatchObject({ revision, lease: id, expiresInMs: null });
    expect(await other.snapshot(['c'])).toMatchObject([{ lease: id }]);
    expect((await other.listPage()).items.map((item) => item.lease)).toEqual([id, id, id, undefined, id]);
    const info = await other.inspectLease(id);
    expect(info).toMatchObject({ id, ttlMs: 1_000 });
    expect(info?.keys.toSorted(Buffer.compare)).toEqual([...['a', 'b', 'c'].map((key) => Buffer.from(key)), binary]);

    await lease[Symbol.asyncDispose]();
    expect([lease.held, lease.signal.reason.name]).toEqual([false, 'AbortError']);
    expect((await other.listPage()).items.map(({ key }) => `${key}`)).toEqual(['plain']);
    expect([await other.inspectLease(id), await other.revokeLease(id)]).toEqual([null, false]);
    for (const call of [() => other.renewLease(id), () => other.keepLease(id), () => other.put('a', '', { lease })])
      await expect(call()).rejects.toMatchObject({ code: 'lease_not_found' });
  }));

test.each([
  ['grantLease', 'a'],
  ['grantLease', 'b'],
  ['lease', Buffer.of(0xff, 0x26)],
] as const)('%s near %o makes the grant, a put and a renewal one log entry each', (method, near) =>
  simulate(async ({ client, cluster }) => {
    const entries = (): number =>
      [1, 2].reduce((sum, id) => sum + cluster.replica(cluster.leaderOf(id)!, id).lastIndex, 0);
    // The shards of a new cluster first log their slots and their feature level.
    await client.listPage();
    const before = entries();
    // Without `near`, every other lease would be on the key's shard by chance.
    for (let i = 0; i < 8; i++) {
      const lease = await client[method]({ near });
      await client.put(near, '', { lease });
      await client.renewLease(lease);
    }
    expect(entries() - before).toBe(8 * 3);
  }),
);

test('rejects a `near` that is not a key', () =>
  simulate(async ({ client, tap }) => {
    await expect(client.grantLease({ near: 1 as never })).rejects.toThrow(TypeError);
    for (const near of ['', 'k'.repeat(1_025)]) await expect(client.lease({ near })).rejects.toThrow('near');
    expect(tap.sent).toEqual([]);
  }));

test('an update keeps the lease of a key, or replaces it', () =>
  simulate(async ({ client }) => {
    const [first, second] = [await client.grantLease(), await client.grantLease()];
    await client.update('k', () => 'a', { lease: first });
    await client.update('k', () => 'b');
    expect((await client.get('k'))?.lease).toBe(first.id);
    await client.update('k', () => 'c', { lease: second });
    expect((await client.get('k'))?.lease).toBe(second.id);
  }));

test('signals a revocation by another client, also to one that took the lease over', { tags: 'slow' }, () =>
  simulate(async ({ client, other }) => {
    const lease = await client.keepLease(await other.grantLease(TTL));
    expect(await other.revokeLease(lease)).toBe(true);
    await once(lease.signal, 'abort');
    expect(lease.signal.reason).toEqual(new LeaseLost(`lease ${lease.id} was lost: it expired or was revoked`));
  }),
);

test.each([
  ['requests', () => Promise.reject(new NotSent('unreachable'))],
  ['responses', loseResponse],
])('signals the loss before its keys vanish if %s are lost, and stops renewing', { tags: 'slow' }, (_, intercept) =>
  simulate(async ({ client, other, tap, sleep }) => {
    const lease = await client.lease(TTL);
    await client.put('k', '', { lease });
    tap.intercept = intercept;
    await once(lease.signal, 'abort');
    expect(lease.signal.reason).toBeInstanceOf(LeaseLost);
    expect(await other.get('k')).not.toBeNull();
    tap.intercept = null;
    while (await other.get('k')) await sleep(500);
  }),
);

test.each(['pause', 'suspend'] as const)('is not held after a %s', { tags: 'slow' }, (how) =>
  simulate(async ({ client, tap, sleep }) => {
    const lease = await client.lease(TTL);
    tap.clock[how]();
    await sleep(2_800);
    expect([lease.signal.aborted, lease.held, lease.signal.aborted]).toEqual([false, false, true]);
  }),
);

test('does not trust a grant whose response arrives after the lease has ended', { tags: 'slow' }, () =>
  simulate(async ({ client, tap, sleep }) => {
    tap.interceptOnce((_, forward) => forward().finally(() => sleep(8_000)));
    await expect(client.lease({ ttl: '1s' })).rejects.toMatchObject({ code: 'lease_not_found' });
  }),
);

test('reports no unknown outcome if a retry finds the lease revoked', () =>
  simulate(async ({ client, tap }) => {
    const lease = await client.grantLease();
    tap.interceptOnce(loseResponse);
    await client.revokeLease(lease);
    expect(await client.inspectLease(lease)).toBeNull();
  }));

test('is lost when the client is closed', () =>
  simulate(async ({ client }) => {
    const lease = await client.lease();
    client.close();
    expect(lease.signal.reason).toBeInstanceOf(LeaseLost);
    await lease.revoke();
  }));
