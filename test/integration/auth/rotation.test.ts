/** A client whose token is replaced while it runs. */
import { expect, it } from 'vitest';
import { OutcomeUnknown } from '../../../src/kv/client/index.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { loseResponse, TappedClient } from '../client/tapped-client.ts';
import { APP_GRANTS, secureCluster } from './secure-cluster.ts';

async function scene() {
  const secure = await secureCluster();
  const { cluster } = secure;
  const root = new TappedClient(cluster, { token: ROOT_TOKEN }).client;
  let current = await secure.issue();
  const file = { text: current.token };
  const tap = new TappedClient(cluster, { token: () => file.text });
  const sleep = (delayMs: number) => new Promise<void>((resolve) => cluster.scheduler.after(delayMs, resolve));
  const revoke = () => root.admin.revokeToken(current.id);
  /** @param meanwhile what the file holds for three seconds after the revocation */
  async function rotate(meanwhile?: string): Promise<string> {
    const next = await root.admin.createToken({ name: 'app', roles: ['app'] });
    file.text = meanwhile ?? next.token;
    await revoke();
    if (meanwhile !== undefined) await sleep(3_000);
    current = next;
    file.text = next.token;
    return next.token;
  }
  const run = (play: () => Promise<void>) => cluster.settle(play(), 120_000);
  return { secure, root, tap, client: tap.client, file, sleep, revoke, rotate, run };
}

it('keeps a lock, a place in its queue, a lease and a watch through rotations', { tags: 'slow' }, async () => {
  const { client, root, file, sleep, rotate, run } = await scene();
  await run(async () => {
    const lock = await client.lock('app/lock', { ttl: '9s' });
    const waiter = client.lock('app/lock', { ttl: '9s' });
    const lease = await client.lease({ ttl: '9s' });
    const events = client.watch({ prefix: 'app/k', progress: false });
    await events.next();
    const change = events.next();
    await rotate();
    await sleep(4_000);
    await rotate('');
    await sleep(4_000);
    await rotate(file.text);
    await sleep(10_000);
    expect([lock.held, lease.held]).toEqual([true, true]);
    expect(await root.inspectLock('app/lock')).toMatchObject({ token: lock.token, waiters: 1 });

    await Promise.all(['1', '2', '3', '4'].map((name) => client.put(`app/k${name}`, 'v', { lease })));
    await client.txn().put('app/k5', 'v', { lease }).commit();
    expect((await change).value).toMatchObject({ type: 'put' });
    expect((await client.inspectLease(lease))?.keys).toHaveLength(5);
    await lease.revoke();
    expect(await root.count({ prefix: 'app/k' })).toBe(0);
    await lock.release();
    await (await waiter).release();
    expect(await root.inspectLock('app/lock')).toBeNull();
    client.close();
  });
});

it('applies a write once if the token is replaced between its attempts', async () => {
  const { client, tap, rotate, run } = await scene();
  await run(async () => {
    await client.get('app/n');
    tap.intercept = async (request, forward) => {
      if (!request.url.includes('op=incr')) return forward();
      tap.intercept = null;
      return loseResponse(request, () => forward().finally(rotate));
    };
    expect((await client.incr('app/n')).value).toBe(1n);
  });
});

it('applies a write once if the application repeats it after a rotation', async () => {
  const { client, tap, rotate, run } = await scene();
  await run(async () => {
    tap.intercept = loseResponse;
    const error = await client.incr('app/n', 1, { timeoutMs: 300 }).catch((failure) => failure);
    expect(error).toBeInstanceOf(OutcomeUnknown);
    tap.intercept = null;
    await rotate();
    await client.get('app/n');
    expect((await client.incr('app/n', 1, { idempotencyKey: error.idempotencyKey })).value).toBe(1n);
  });
});

it('creates new leases for the new token alone', async () => {
  const { secure, client, rotate, run } = await scene();
  await run(async () => {
    await client.grantLease();
    const other = new TappedClient(secure.cluster, { token: await rotate() }).client;
    await other.renewLease(await client.grantLease());
  });
});

it('ends a watch and a lock whose token is revoked and not replaced', { tags: 'slow' }, async () => {
  const { client, file, sleep, revoke, run } = await scene();
  await run(async () => {
    const lock = await client.lock('app/lock');
    const events = client.watch({ prefix: 'app/k', progress: false });
    await events.next();
    await revoke();
    await expect(events.next()).rejects.toMatchObject({ code: 'unauthenticated' });
    await sleep(10_000);
    expect(lock.signal.reason.message).toContain('the token is unknown, expired or revoked');
    file.text = '';
    await expect(client.get('app/k')).rejects.toMatchObject({
      code: 'unauthenticated',
      detail: expect.stringContaining('token: must be one word'),
    });
  });
});

it('rejects a wrong token at once if it has never worked', async () => {
  const { cluster } = await secureCluster();
  const tap = new TappedClient(cluster, { token: () => 'not-a-token-of-this-cluster' });
  await expect(cluster.settle(tap.client.get('k'))).rejects.toMatchObject({ code: 'unauthenticated' });
  expect(tap.sent.filter(({ url }) => url.includes('/v1/kv'))).toHaveLength(1);
});

it("gives a former token no rights, and needs its secret for the token's leases", async () => {
  const { cluster, call, issue } = await secureCluster();
  const [first, second] = [await issue('app', APP_GRANTS), await issue('app', APP_GRANTS)];
  const { id } = (await call(first.token, 'POST /v1/leases', { body: { ttl: '1m' } })).json();
  async function statusOf(tokens: string, method: string, url: string): Promise<number> {
    const request = { method, url, headers: { Authorization: `Rotated ${tokens}` }, body: Buffer.alloc(0) };
    return (await cluster.settle(serveRequest(cluster.node('n1'), request))).status;
  }
  expect(await statusOf(`${second.token} ${first.token}`, 'POST', `/v1/leases/${id}/renew`)).toBe(200);
  expect(await statusOf(`${second.token} ${first.id}`, 'POST', `/v1/leases/${id}/renew`)).toBe(404);
  expect(await statusOf(`wrong ${first.token}`, 'POST', `/v1/leases/${id}/renew`)).toBe(401);
  expect(await statusOf(`${second.token} ${ROOT_TOKEN}`, 'GET', '/v1/kv/other')).toBe(403);
});
