/** Leases over HTTP, without faults. */
import { describe, expect, it } from 'vitest';
import { RESERVED_START } from '../../../src/kv/api/data/reserved-keys.ts';
import { MAX_LEASE_KEYS } from '../../../src/kv/api/limits/cluster-limits.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { afterFirst, keyOn } from '../txn/helpers.ts';
import { TestWatch } from '../watch/test-watch.ts';
import { LeaseCluster } from './lease-cluster.ts';

const names = (count: number, prefix = 'k'): string[] => Array.from({ length: count }, (_, i) => `${prefix}${i}`);

it('keeps keys on all shards while it is renewed, unseen by watchers, and then deletes them', async () => {
  const cluster = await LeaseCluster.start();
  const granted = await cluster.call('POST /v1/leases', { body: { ttl: '1000ms' } });
  expect(granted).toMatchObject({ status: 201, ttl: '1s' });
  const { id } = granted;
  const keys = [1, 2, 3].map((shard) => keyOn(cluster.sim, shard, `k${shard}`));
  for (const key of keys) expect(await cluster.status(`PUT /v1/kv/${key}?lease=${id}`, { body: 'v' })).toBe(201);
  const watch = await TestWatch.open(cluster.sim, 'n2', 'prefix=');
  const before = await cluster.call('GET /v1/kv');
  expect(before.items).toMatchObject(keys.map((key) => ({ key, lease: id })));
  for (let i = 0; i < 4; i++) {
    await cluster.sim.scheduler.runFor(900);
    expect(await cluster.call(`POST /v1/leases/${id}/renew`)).toMatchObject({ status: 200, id, ttl: '1s' });
  }
  const renewedMs = cluster.nowMs;
  expect((await cluster.call('GET /v1/kv')).items).toEqual(before.items);
  expect((await cluster.call(`GET /v1/kv/${keys[0]}`, { node: 'n3' })).headers['x-quorate-lease']).toBe(id);
  expect(await cluster.call(`GET /v1/leases/${id}`)).toMatchObject({ id, keys, expires_in: expect.closeTo(980, -2) });

  await cluster.untilStored(0);
  expect(cluster.nowMs - renewedMs).toBeGreaterThan(990);
  expect(cluster.nowMs - renewedMs).toBeLessThan(5_000);
  expect((await watch.read(3)).toSorted()).toEqual(keys.map((key) => `delete ${key}`));
  for (const line of [`POST /v1/leases/${id}/renew`, `GET /v1/leases/${id}`, `DELETE /v1/leases/${id}`]) {
    expect(await cluster.call(line)).toMatchObject({ code: 'lease_not_found', detail: expect.stringContaining(id) });
  }
});

it('ends promptly on a cluster that has had no outage', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  await cluster.sim.scheduler.runFor(1_000);
  await cluster.attach(await cluster.grant('1s'), names(5));
  expect(await cluster.untilStored(0)).toBeLessThan(1_200);
});

it('hides its records from lists and watches', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  await cluster.grant();
  const last = RESERVED_START.subarray(1).toString('base64url');
  expect(await cluster.keys()).toEqual([]);
  for (const bound of [`prefix=${last}`, `start=${RESERVED_START.toString('base64url')}`]) {
    expect((await cluster.call(`GET /v1/kv?enc=b64url&${bound}`)).items).toEqual([]);
  }
  expect(await cluster.call(`DELETE /v1/kv?enc=b64url&prefix=${last}`)).toMatchObject({ deleted: 0 });
  expect((await TestWatch.open(cluster.sim, 'n1', 'initial=true')).changes).toEqual([]);
  expect(cluster.storedKeys()).toBe(2);
});

it('deletes only the keys that still name it', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const [lease, other] = [await cluster.grant(), await cluster.grant()];
  await cluster.attach(lease, ['deleted', 'kept', 'moved', 'plain', 'touched']);
  await cluster.call(`PUT /v1/kv/counter?lease=${lease}`, { body: '1' });
  for (const line of [
    'DELETE /v1/kv/deleted',
    'PUT /v1/kv/deleted',
    'PUT /v1/kv/kept?ttl=keep',
    `PUT /v1/kv/moved?lease=${other}`,
    'PUT /v1/kv/plain',
    'POST /v1/kv/touched?op=touch&ttl=1h',
    'POST /v1/kv/counter?op=incr',
  ]) {
    expect(await cluster.status(line), line).toBeLessThan(300);
  }
  expect((await cluster.call(`GET /v1/leases/${lease}`)).keys).toEqual(['counter', 'kept']);
  expect(await cluster.call(`DELETE /v1/leases/${lease}`)).toMatchObject({ status: 200, deleted: true });
  expect(await cluster.keys()).toEqual(['deleted', 'moved', 'plain', 'touched']);
});

it('holds 999 keys, and makes room by forgetting those that no longer name it', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const lease = await cluster.grant();
  const ops = names(MAX_LEASE_KEYS - 1).map((key) => ({ op: 'put', key, value: '', lease }));
  const { results } = await cluster.call('POST /v1/batch', { body: { ops } });
  expect(results.filter(({ status }: { status: number }) => status !== 201)).toEqual([]);
  await cluster.call(`POST /v1/locks/l?lease=${await cluster.grant()}`);
  await cluster.call(`POST /v1/locks/l?lease=${lease}&keep_place=true`);
  expect(await cluster.call(`PUT /v1/kv/more?lease=${lease}`)).toMatchObject({ status: 409, code: 'lease_full' });
  expect(await cluster.status(`PUT /v1/kv/k0?lease=${lease}`)).toBe(200);

  await cluster.call('DELETE /v1/kv/k1');
  expect(await cluster.status(`PUT /v1/kv/more?lease=${lease}`)).toBe(201);
  expect(await cluster.status(`PUT /v1/kv/k1?lease=${lease}`)).toBe(409);
  expect(await cluster.status(`DELETE /v1/leases/${lease}`)).toBe(200);
  expect(await cluster.keys()).toEqual(['l']);
  expect(await cluster.call('GET /v1/locks/l')).toMatchObject({ waiters: 0 });
});

it('refuses renewals and keys once it has ended, even while its keys remain', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const lease = await cluster.grant('1s', 1);
  await cluster.attach(lease, [keyOn(cluster.sim, 2, 'a')]);
  await cluster.sim.untilApplied();
  let late: Promise<{ status: number }[]> | undefined;
  afterFirst(cluster.sim, 'txn', () => {
    expect(cluster.storedKeys()).toBe(2);
    late = Promise.all([cluster.send(`POST /v1/leases/${lease}/renew`), cluster.send(`PUT /v1/kv/b?lease=${lease}`)]);
  });
  await cluster.untilStored(0);
  expect(await cluster.sim.settle(late!)).toMatchObject([{ status: 404 }, { status: 404 }]);
  expect(await cluster.keys()).toEqual([]);
});

describe('a put with a lease', () => {
  it('obeys its condition, and is replayed even after the lease has ended', { tags: 'slow' }, async () => {
    const cluster = await LeaseCluster.start();
    const lease = await cluster.grant();
    const put = (headers: Record<string, string>) => cluster.call(`PUT /v1/kv/k?lease=${lease}`, { headers });
    const once = { 'If-None-Match': '*', 'Idempotency-Key': 'once' };
    const { revision } = await put(once);
    expect(await put({ 'If-None-Match': '*' })).toMatchObject({ status: 412, headers: { etag: `"${revision}"` } });
    expect(await cluster.status('PUT /v1/kv/k', { headers: once })).toBe(409);
    await cluster.call(`DELETE /v1/leases/${lease}`);
    expect(await put(once)).toMatchObject({ status: 201, revision });
    expect(await cluster.keys()).toEqual([]);
  });

  it.each(['unknown', '0'.repeat(32)])('writes nothing if the lease is %s', { tags: 'slow' }, async (lease) => {
    const cluster = await LeaseCluster.start();
    const refused = { status: 404, code: 'lease_not_found', detail: expect.stringContaining(lease) };
    const ops = [
      { op: 'put', key: 'a', value: '', lease },
      { op: 'put', key: 'b', value: '' },
    ];
    expect(await cluster.call(`PUT /v1/kv/k?lease=${lease}`)).toMatchObject(refused);
    expect(await cluster.call(`POST /v1/locks/k?lease=${lease}`)).toMatchObject(refused);
    expect(await cluster.call('POST /v1/txn', { body: { success: ops } })).toMatchObject(refused);
    expect(cluster.storedKeys()).toBe(0);
    expect((await cluster.call('POST /v1/txn', { body: { failure: ops } })).succeeded).toBe(true);
    const { results } = await cluster.call('POST /v1/batch', { body: { ops } });
    expect(results).toMatchObject([{ error: refused }, { status: 201 }]);
  });

  it('shares a transaction with others, until the lease is full', { tags: 'slow' }, async () => {
    const cluster = await LeaseCluster.start();
    const lease = await cluster.grant();
    const puts = names(MAX_LEASE_KEYS + 3).map((key, i) =>
      cluster.send(`PUT /v1/kv/${key}?lease=${lease}`, { node: `n${(i % 3) + 1}` }),
    );
    const responses = await cluster.sim.settle(Promise.all(puts), 2_000);
    expect(responses.map(({ status }) => status).filter((status) => status !== 201)).toEqual([409, 409, 409]);
    expect((await cluster.call(`GET /v1/leases/${lease}`)).keys).toHaveLength(MAX_LEASE_KEYS);
  });
});

it('rejects malformed requests, and names the cause', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const lease = await cluster.grant();
  for (const [line, body, cause] of [
    ['POST /v1/leases', { ttl: '999ms' }, 'ttl'],
    ['POST /v1/leases', { ttl: '36501d' }, 'ttl'],
    ['POST /v1/leases', {}, 'ttl'],
    ['POST /v1/leases?near=%f', { ttl: '1s' }, 'near'],
    ['POST /v1/leases?near=', { ttl: '1s' }, 'near'],
    [`POST /v1/locks/l?lease=${lease}`, { sequence: 2 ** 32 }, 'sequence'],
    [`POST /v1/leases/${lease}/renew`, { ttl: '1s' }, 'cannot change'],
    ['POST /v1/leases/%ff/renew', undefined, '%ff'],
    [`GET /v1/leases/${lease.replace('0', '1')}`, undefined, 'lease'],
    [`PUT /v1/kv/k?lease=${lease}&ttl=1s`, undefined, 'lease'],
    [`PUT /v1/kv/k?lease=${lease}&ttl=keep`, undefined, 'lease'],
    ['PUT /v1/kv/k?lease=', undefined, 'lease'],
    [`POST /v1/kv/k?op=incr&lease=${lease}`, undefined, 'lease'],
    ['POST /v1/locks/l', undefined, 'lease'],
    [`POST /v1/locks/?lease=${lease}`, undefined, 'lock'],
    [`POST /v1/locks/l?lease=${lease}&wait=2h`, undefined, 'wait'],
    [`POST /v1/locks/l?lease=${lease}`, { holder: 'x'.repeat(16_385) }, 'holder'],
    [`DELETE /v1/locks/l?lease=${lease}`, undefined, 'lock "l"'],
    ['GET /v1/locks/l', undefined, 'lock "l"'],
  ] as const) {
    const { status, detail } = await cluster.call(line, { body });
    expect([line, Math.floor(status / 100), detail]).toEqual([line, 4, expect.stringContaining(cause)]);
  }
  expect(cluster.storedKeys()).toBe(2);
});

it('belongs to its token, whose grants count only when a key is attached', { tags: 'slow' }, async () => {
  const { cluster, call, asRoot, issue } = await secureCluster();
  const [owner, other] = [await issue('owner'), await issue('other')];
  const reader = await issue('reader', [{ prefix: '', access: 'read' }]);
  expect((await call(reader.token, 'POST /v1/leases', { body: { ttl: '1h' } })).status).toBe(403);
  const { id } = (await call(owner.token, 'POST /v1/leases', { body: { ttl: '3s' } })).json();
  expect((await call(owner.token, `PUT /v1/kv/shared/k?lease=${id}`)).status).toBe(403);
  expect((await call(owner.token, `POST /v1/locks/shared/k?lease=${id}`)).status).toBe(403);
  expect((await call(owner.token, `POST /v1/locks/app/l?lease=${id}`)).status).toBe(200);
  const success = [{ op: 'put', key: 'app/k', value: '', lease: id }];
  expect((await call(owner.token, 'POST /v1/txn', { body: { success } })).status).toBe(200);
  for (const [line, body] of [
    [`GET /v1/leases/${id}`],
    [`POST /v1/leases/${id}/renew`],
    [`DELETE /v1/leases/${id}`],
    [`PUT /v1/kv/app/x?lease=${id}`],
    [`POST /v1/locks/app/l?lease=${id}`],
    [`DELETE /v1/locks/app/l?lease=${id}`],
    ['POST /v1/txn', { success }],
  ] as const) {
    expect([line, (await call(other.token, line, { body })).json().code]).toEqual([line, 'lease_not_found']);
  }
  expect((await asRoot('GET /v1/kv')).json().items).toMatchObject([{ lease: id }, { lease: id }]);
  await asRoot(`DELETE /v1/admin/tokens/${owner.id}`);
  await new LeaseCluster(cluster).untilStored(0);
});

it('can be listed and ended by an admin after its token is revoked', { tags: 'slow' }, async () => {
  const { call, asRoot, issue } = await secureCluster();
  const owner = await issue();
  const ids: string[] = [];
  for (const name of ['a', 'b']) {
    ids.push((await call(owner.token, 'POST /v1/leases', { body: { ttl: '36500d' } })).json().id);
    await call(owner.token, `POST /v1/locks/app/${name}?lease=${ids.at(-1)}`);
  }
  await asRoot(`DELETE /v1/admin/tokens/${owner.id}`);
  const listed = async (query = '') => (await asRoot(`GET /v1/admin/leases${query}`)).json().leases;
  expect(await listed()).toMatchObject(ids.toSorted().map((id) => ({ id, ttl: '36500d', token: owner.id })));
  expect(await listed(`?from=${ids.toSorted()[1]}`)).toHaveLength(1);
  for (const status of [200, 404]) expect((await asRoot(`DELETE /v1/admin/leases/${ids[0]}`)).status).toBe(status);
  expect((await asRoot('GET /v1/kv')).json().items).toMatchObject([{ key: 'app/b' }]);
});
