/** The keys and bytes by folder, across shards. For estimates, see test/kv/storage/store/sizes. */
import { expect, test } from 'vitest';
import { secureCluster } from '../auth/secure-cluster.ts';
import { simulate } from '../client/tapped-client.ts';
import { times } from '../redis/helpers.ts';
import { outcomeOf } from './helpers.ts';

const folder = (prefix: string, keys: number, bytes: number) => ({ prefix, prefix_encoding: 'utf8', keys, bytes });

test.each([false, true])('adds up folders of every depth, largest first (exact: %s)', (exact) =>
  simulate(async ({ client }) => {
    const sizes = { 'a/x/1': 5, 'a/x/2': 5, 'a/y/1': 95, 'a/1': 7, 'b/1': 997, top: 7, 'r:1:k': 5 };
    for (const [key, size] of Object.entries(sizes)) await client.put(key, 'v'.repeat(size));
    await client.put(Buffer.from([0xff, 0x2f]), '');
    await client.lease({ ttl: '1m' });
    expect(await client.admin.usage({ depth: 2, exact })).toEqual({
      ...{ keys: 8, bytes: 1_152, exact: true, more: false },
      folders: [
        folder('b/', 1, 1_000),
        folder('a/', 4, 130),
        folder('a/y/', 1, 100),
        folder('a/x/', 2, 20),
        { ...folder('/y8=', 1, 2), prefix_encoding: 'base64' },
      ],
    });
    const largest = { keys: 4, more: true, folders: [folder('a/y/', 1, 100)] };
    expect(await client.admin.usage({ prefix: 'a/', limit: 1, exact })).toMatchObject(largest);
    expect((await client.admin.usage({ prefix: 'r:', delimiter: ':', exact })).folders).toEqual([
      folder('r:1:', 1, 10),
    ]);
    expect(await client.admin.usage({ prefix: 'none', exact })).toMatchObject({ keys: 0, bytes: 0, folders: [] });
    expect(await outcomeOf(client.admin.usage({ depth: 17 }))).toBe('invalid_argument');
  }),
);

test('counts each key once while shards are split and merged', { tags: 'slow' }, () =>
  simulate(async ({ client, cluster, sleep }) => {
    await client.batch(times(300, (i) => ({ op: 'put', key: `k/${1_000 + i}`, value: 'four' })));
    for (const shards of [4, 1]) {
      await client.admin.reshard({ shards });
      for (let exact = false; cluster.node('n1').maps.map!.shards.length !== shards || exact; exact = !exact) {
        expect((await client.admin.usage({ exact })).folders).toEqual([folder('k/', 300, 3_000)]);
        await sleep(10);
      }
      while ((await client.admin.cluster()).findings.some(({ code }) => code === 'resharding')) {
        expect(await client.admin.usage()).toMatchObject({ keys: 300 });
        await sleep(50);
      }
      await sleep(1_000);
    }
  }),
);

test('needs read access to the whole prefix', async () => {
  const { call, issue, asRoot } = await secureCluster();
  for (const key of ['app/a/1', 'apple/1', 'secret/1']) await asRoot(`PUT /v1/kv/${key}`, 1);
  const { token } = await issue();
  expect((await call(token, 'GET /v1/usage?prefix=app/')).json()).toMatchObject({
    keys: 1,
    folders: [folder('app/a/', 1, 8)],
  });
  for (const prefix of ['', 'app', 'secret/'])
    expect((await call(token, `GET /v1/usage?prefix=${prefix}`)).status).toBe(403);
});
