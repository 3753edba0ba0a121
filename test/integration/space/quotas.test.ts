/** Which writes a quota refuses, and how it is managed. For its accuracy under faults, see test/sim/quotas. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { PrefixIndex } from '../../../src/kv/api/data/prefix-index.ts';
import { quotaMetrics } from '../../../src/kv/telemetry/metrics/quotas.ts';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { loseResponse, simulate } from '../client/tapped-client.ts';
import { fill, send } from '../logs/helpers.ts';
import { keyOn } from '../txn/helpers.ts';
import { listedBytes, outcomeOf, type Scene } from './helpers.ts';

const EXCEEDED = 'quota_exceeded';
const bytes = (length: number) => Buffer.alloc(length, 'x');

/** Sets a quota that the keys under the prefix have just reached. */
const closeQuota = async ({ client }: Scene, prefix = 'a/') =>
  client.admin.setQuota(prefix, await listedBytes(client, prefix));

test('refuses every kind of write that adds data, and applies nothing of it', () =>
  simulate(async (scene) => {
    const { client, cluster } = scene;
    const [near, far] = [keyOn(cluster, 1, 'a/'), keyOn(cluster, 2, 'a/')];
    await client.put('a/k', 'value');
    const lease = await client.lease({ ttl: '1m' });
    expect(await closeQuota(scene)).toEqual([{ prefix: 'a/', limit_bytes: 8, used_bytes: 8, counting: false }]);
    const writes = [
      client.put('a/new', ''),
      client.put('a/k', 'longer'),
      client.incr('a/counter'),
      client.put('a/leased', 'v', { lease }),
      client.log('a/{log}').append('entry'),
      client.txn().put('b/other', 'v').put(near, 'v').commit(),
      client.txn().put(near, 'v').put(far, 'v').commit(),
      client.lock('a/lock'),
    ];
    expect(await Promise.all(writes.map(outcomeOf))).toEqual(writes.map(() => EXCEEDED));
    const ops = [
      { op: 'put', key: 'a/batched', value: 'v' },
      { op: 'put', key: 'b/batched', value: 'v' },
      { op: 'put', key: 'a/k', value: 'equal' },
    ];
    const { results } = await send(cluster, 'POST /v1/batch', { ops }, 'n2');
    expect(results.map(({ status }: { status: number }) => status)).toEqual([507, 201, 200]);
    expect(await send(cluster, 'PUT /v1/kv/a/plain', 'v', 'n3')).toMatchObject({ status: 507, code: EXCEEDED });
    expect((await Array.fromAsync(client.list())).map(({ key }) => `${key}`)).toEqual(['a/k', 'b/batched']);
    await client.admin.removeQuota('a/');
    await client.put('a/new', 'v');
    await lease.revoke();
  }));

test('refuses a value that is larger than what is left, and accepts one that fits exactly', () =>
  simulate(async ({ client }) => {
    await client.admin.setQuota('a/', 1_000);
    expect(await outcomeOf(client.put('a/k', bytes(998)))).toBe(EXCEEDED);
    expect(await outcomeOf(client.txn().put('a/1', bytes(600)).put('a/2', bytes(600)).commit())).toBe(EXCEEDED);
    await client.put('a/k', bytes(997));
  }));

test('applies nested quotas each by itself, and lets no deletion under one pay for a write under another', () =>
  simulate(async (scene) => {
    const { client } = scene;
    for (const key of ['a/in/1', 'a/out', 'b/1']) await client.put(key, bytes(100));
    await client.admin.setQuota('a/', 10_000);
    await closeQuota(scene, 'a/in/');
    await closeQuota(scene, 'b/');
    await expect(client.put('a/in/2', 'v')).rejects.toMatchObject({ message: expect.stringContaining('"a/in/"') });
    for (const paying of ['a/out', 'b/1'])
      expect(await outcomeOf(client.txn().delete(paying).put('a/in/2', 'v').commit())).toBe(EXCEEDED);
    await client.put('a/more', 'v');
    await client.admin.setQuota('a/in/', 10_000);
    await closeQuota(scene);
    await expect(client.put('a/in/2', 'v')).rejects.toMatchObject({ message: expect.stringContaining('"a/"') });
  }));

test('applies the quota of the entries of a log to appends', () =>
  simulate(async ({ client }) => {
    await client.admin.setQuota('{log}/', 100);
    expect(await outcomeOf(client.log('{log}').append(bytes(200)))).toBe(EXCEEDED);
  }));

test('gives the retry of an applied write its recorded result, although the quota is full by then', () =>
  simulate(async (scene) => {
    const { client, other, cluster, tap } = scene;
    const [near, far] = [keyOn(cluster, 1, 'a/'), keyOn(cluster, 2, 'a/')];
    await other.put('a/kept', 'v');
    const writes = [
      () => client.put('a/k', 'v'),
      () => client.incr('a/counter'),
      () => client.log('a/{log}').append('entry'),
      () => client.txn().put(near, 'v').put(far, 'v').commit(),
    ];
    for (const write of writes) {
      await other.admin.setQuota('a/', 100_000);
      tap.interceptOnce((request, forward) =>
        loseResponse(request, async () => {
          const response = await forward();
          // Executing the write again would now add data.
          for (const key of ['a/k', 'a/counter', near, far]) await other.delete(key);
          await other.admin.setQuota('a/', 1);
          return response;
        }),
      );
      const before = tap.sent.length;
      expect(await outcomeOf(write())).toBe('ok');
      expect(tap.sent.length - before).toBeGreaterThan(1);
    }
  }));

test('takes writes again soon after keys are deleted or have expired', () =>
  simulate(async (scene) => {
    const { client, sleep } = scene;
    await client.put('a/deleted', bytes(100));
    await client.put('a/expiring', bytes(100), { ttl: '3s' });
    await closeQuota(scene);
    await client.delete('a/deleted');
    await sleep(4_500);
    await client.put('a/new', bytes(200));
  }));

test('warns in the status and the metrics before a quota is reached', () =>
  simulate(async ({ client, cluster }) => {
    await client.put('a/k', bytes(847));
    await client.admin.setQuota('a/', 2_000);
    expect((await client.admin.cluster()).findings).not.toContainEqual(expect.objectContaining({ code: 'quota_low' }));
    await client.admin.setQuota('a/', 1_000);
    expect((await client.admin.cluster()).findings).toContainEqual(
      expect.objectContaining({
        code: 'quota_low',
        severity: 'warning',
        message: expect.stringContaining('"a/" (85 %)'),
      }),
    );
    expect(quotaMetrics(cluster.node('n2')).map(({ read }) => read())).toEqual([
      [[{ prefix: 'a/' }, 1_000]],
      [[{ prefix: 'a/' }, 850]],
    ]);
  }));

test('looks up no key while there are no quotas', () =>
  simulate(async ({ client, cluster, sleep }) => {
    const matching = vi.spyOn(PrefixIndex.prototype, 'matching');
    onTestFinished(() => matching.mockRestore());
    const write = async () => {
      await client.put('k', 'v');
      await client
        .txn()
        .put(keyOn(cluster, 1, 'k'), 'v')
        .put(keyOn(cluster, 2, 'k'), 'v')
        .commit();
      await sleep(1_000);
      return matching.mock.calls.splice(0).length;
    };
    expect(await write()).toBe(0);
    await client.admin.setQuota('a/', 1_000);
    expect(await write()).toBeGreaterThan(0);
    await client.admin.removeQuota('a/');
    await sleep(1_000);
    expect(await write()).toBe(0);
  }));

test('rejects invalid quotas, one too many, and the removal of none', () =>
  simulate(async ({ client }) => {
    expect(await outcomeOf(client.admin.setQuota('a/', 0))).toBe('invalid_body');
    expect(await outcomeOf(client.admin.setQuota('a'.repeat(129), 1))).toBe('invalid_body');
    expect(await outcomeOf(client.admin.removeQuota('a/'))).toBe('not_found');
    const quotas = Array.from({ length: 256 }, (_, i) => ({
      prefix: `${i}/`.padStart(128, 'p'),
      limit_bytes: 2 ** 50,
    }));
    await client.admin.request('PUT /v1/admin/settings', { quotas });
    expect(await outcomeOf(client.admin.setQuota('a/', 1))).toBe('conflict');
    expect(await client.admin.setQuota(quotas[0]!.prefix, 1)).toHaveLength(256);
  }));

test('needs the admin role and feature level 6', async () => {
  const quota = { prefix: 'app/', limit_bytes: 1 };
  const { call, issue, asRoot } = await secureCluster({ level: LEVEL_5 });
  expect((await call((await issue()).token, 'PUT /v1/admin/quotas', { body: quota })).status).toBe(403);
  expect((await asRoot('PUT /v1/admin/quotas', quota)).json()).toMatchObject({ code: 'upgrade_required' });
});

test("lets a log's consumer advance, so that the log can be trimmed, but creates no consumer", () =>
  simulate(async (scene) => {
    const log = scene.client.log('a/{log}');
    const consume = (name: string) => outcomeOf(log.consume(name, () => {}, { follow: false }));
    await fill(scene.client, 9, 'a/{log}');
    await consume('old');
    await fill(scene.client, 3, 'a/{log}');
    await closeQuota(scene);
    expect([await consume('old'), await consume('new')]).toEqual(['ok', EXCEEDED]);
    expect(await log.trim(13)).toBe(12);
  }));
