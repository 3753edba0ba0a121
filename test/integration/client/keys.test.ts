/** JSON helpers, updates, batches and sessions of the client. */
import { expect, expectTypeOf, test } from 'vitest';
import * as z from 'zod';
import type { IncrResult } from '../../../src/kv/client/index.ts';
import { problem } from '../../kv/client/fake-cluster.ts';
import { keysNamed, nodeIds } from '../scenarios/helpers.ts';
import { loseResponse, simulate, TappedClient } from './tapped-client.ts';

test('stores, validates and types JSON', () =>
  simulate(async ({ client }) => {
    await client.putJson('k', ['a']);
    const found = await client.getJson('k', { parse: z.array(z.string()).parse });
    expectTypeOf(found!.value).toEqualTypeOf<string[]>();
    expect(found).toMatchObject({ value: ['a'], contentType: 'application/json' });
    await expect(client.getJson('k', { parse: z.number().parse })).rejects.toThrow(z.ZodError);
    await client.put('k', 'text');
    await expect(client.getJson('k')).rejects.toThrow('the value of k is not JSON');
  }));

test('lists in reverse and counts', () =>
  simulate(async ({ client }) => {
    for (const key of ['a', 'k/1', 'k/2', 'k/3', 'z']) await client.put(key, 'v');
    const keys: string[] = [];
    for await (const { key } of client.list({ prefix: 'k/', reverse: true, pageSize: 2 })) keys.push(`${key}`);
    expect(keys).toEqual(['k/3', 'k/2', 'k/1']);
    expect([await client.count(), await client.count({ start: 'k/2', end: 'z', atomic: false })]).toEqual([5, 2]);
  }));

test('deletes from the start of a range up to its end, within its prefix', () =>
  simulate(async ({ client }) => {
    const binary = Buffer.of(0xff, 0x2b);
    for (const key of ['a', ...keysNamed('k/', 8), 'z', binary]) await client.put(key, 'v');
    expect(await client.deleteRange({ start: 'k/2', end: 'k/4' })).toBe(2);
    expect(await client.deleteRange({ start: 'k/5', end: 'k/5' })).toBe(0);
    expect(await client.deleteRange({ start: 'z', end: 'a' })).toBe(0);
    expect(await client.deleteRange({ prefix: 'k/', start: 'z' })).toBe(0);
    expect(await client.deleteRange({ prefix: 'k/', end: 'k/1' })).toBe(1);
    expect(await client.deleteRange({ prefix: 'k/', start: 'k/6' })).toBe(2);
    expect(await client.deleteRange({ start: binary, end: Buffer.of(0xff, 0xff) })).toBe(1);
    expect((await client.listPage()).items.map(({ key }) => `${key}`)).toEqual(['a', 'k/1', 'k/4', 'k/5', 'z']);
  }));

test('applies each of many concurrent updates once, although responses are lost', { tags: 'slow' }, () =>
  simulate(async ({ client, tap }) => {
    tap.intercept = (request, forward) => (tap.sent.length % 7 === 0 ? loseResponse(request, forward) : forward());
    const names = keysNamed('n', 50);
    await Promise.all(names.map((name) => client.updateJson<string[]>('k', (all = []) => [...all, name])));
    expect((await client.getJson<string[]>('k'))?.value.sort()).toEqual(names.sort());
  }),
);

test('an update keeps TTL and content type, and gives up at its deadline', { tags: 'slow' }, () =>
  simulate(async ({ client, other }) => {
    await client.put('k', 'a', { ttl: '1h', contentType: 'text/plain' });
    expect(`${(await client.update('k', (text) => `${text}b`)).value}`).toBe('ab');
    expect(await client.get('k')).toMatchObject({ contentType: 'text/plain', expiresInMs: expect.closeTo(3.6e6, -3) });
    const conflicting = client.update('k', () => other.put('k', 'theirs').then(() => 'mine'), { timeoutMs: 1_000 });
    await expect(conflicting).rejects.toMatchObject({ code: 'precondition_failed' });
  }),
);

test('a batch keeps the order of one key across a retry, and reports failures separately', { tags: 'slow' }, () =>
  simulate(async ({ client, tap }) => {
    tap.interceptOnce(async () => problem(503, 'no_leader'));
    const results = await client.batch([
      { op: 'put', key: 'k', value: '5' },
      { op: 'delete', key: 'k', ifMatch: '999' },
      { op: 'incr', key: 'k', by: 2 },
    ]);
    expectTypeOf(results[2]).toEqualTypeOf<PromiseSettledResult<IncrResult>>();
    expect(results).toMatchObject([
      { value: { created: true } },
      { reason: { status: 412 } },
      { value: { value: 7n } },
    ]);
  }),
);

test('writes and deletes more keys than fit in one request', { tags: 'slow' }, () =>
  simulate(async ({ client, tap }) => {
    await client.batch([...keysNamed('a/', 2_100), 'b'].map((key) => ({ op: 'put', key, value: '' })));
    expect(tap.sent.length).toBeLessThan(20);
    expect(await client.deletePrefix('a/')).toBe(2_100);
    expect((await client.listPage()).items.map(({ key }) => `${key}`)).toEqual(['b']);
  }),
);

test('a joined session covers concurrent writes to all shards', { tags: 'slow' }, () =>
  simulate(async ({ cluster, client, sleep }) => {
    const behind = nodeIds(cluster).find((id) => id !== cluster.leaderOf(1) && id !== cluster.leaderOf(2))!;
    const reader = new TappedClient(cluster, { endpoints: [`http://${behind}`], direct: false }).client;
    const keys = keysNamed('k', 10);
    await reader.get('k0');
    await sleep(500);
    cluster.isolate(behind);
    await Promise.all(keys.map((key) => client.put(key, key)));
    expect(await reader.get('k0', { consistency: 'session' })).toBeNull();
    reader.joinSession(client.sessionToken);
    void sleep(200).then(() => cluster.heal());
    const found = await Promise.all(keys.map((key) => reader.get(key, { consistency: 'session' })));
    expect(found.map((entry) => `${entry?.value}`)).toEqual(keys);
  }),
);
