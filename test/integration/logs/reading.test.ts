/** `GET /v1/logs/{log}`, as a plain client sees it. */
import { expect, test } from 'vitest';
import { serveRequest } from '../../support/sim-api.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { simulate, TappedClient } from '../client/tapped-client.ts';
import { entry, fill, LOG, PATH, send, upTo } from './helpers.ts';

const positionsOf = ({ entries }: { entries: { position: string }[] }) =>
  entries.map(({ position }) => Number(position));

test('returns entries with their cursors and times, from any kind of start', () =>
  simulate(async ({ client, cluster, sleep }) => {
    const get = (query = '') => send(cluster, `GET ${PATH}?${query}`);
    expect(await get()).toEqual({ status: 200, entries: [], first: null, last: '0', cursor: '0-0' });
    const startMs = cluster.node('n1').kv.unixMs();
    await client.log(LOG).append(Buffer.of(0xff), { ttl: '1h', contentType: 'a/b' });
    await sleep(50);
    await fill(client, 3);
    const page = await get('limit=2');
    expect(page).toMatchObject({ first: '1', last: '4', cursor: page.entries[1].cursor });
    expect(page.entries).toMatchObject([
      { position: '1', value: '/w==', encoding: 'base64', content_type: 'a/b', expires_in: expect.any(Number) },
      { position: '2', value: '1', encoding: 'utf8' },
    ]);
    const [firstMs, secondMs] = page.entries.map(({ appended_at }: { appended_at: number }) => appended_at - startMs);
    expect([firstMs >= 0 && firstMs < 50, secondMs >= 50]).toEqual([true, true]);
    await client.log(LOG).trim(3);
    for (const after of [page.cursor, '2', 'oldest']) expect(positionsOf(await get(`after=${after}`))).toEqual([3, 4]);
    const latest = await get('after=latest');
    expect(latest).toMatchObject({ entries: [], first: '3', last: '4' });
    await fill(client, 1);
    expect(positionsOf(await get(`after=${latest.cursor}`))).toEqual([5]);
    expect(await get()).toMatchObject({ status: 410, code: 'log_truncated', resume_after: '2' });
    expect(await get('after=6')).toMatchObject({ status: 409, code: 'log_rewound' });
  }));

test('rejects what is not a log, and an empty or malformed parameter', () =>
  simulate(async ({ client, cluster }) => {
    await fill(client, 1);
    const reads = [
      'after=',
      'after=-1',
      'after=1.5',
      'after=1-x',
      `after=${2n ** 63n}`,
      'limit=0',
      'wait=2h',
      'from=1',
    ];
    const deletions = ['before=', 'before=1-1', 'before=oldest', 'force=true', 'cursor=', 'cursor=0.1'];
    const lines = [
      ...reads.map((query) => `GET ${PATH}?${query}`),
      ...deletions.map((query) => `DELETE ${PATH}?${query}`),
    ];
    for (const line of lines) expect(await send(cluster, line), line).toMatchObject({ code: 'invalid_argument' });
    await client.put('{text}', 'x');
    for (const method of ['GET', 'DELETE']) {
      expect(await send(cluster, `${method} /v1/logs/plain`)).toMatchObject({ code: 'invalid_key' });
      expect(await send(cluster, `${method} /v1/logs/%7Btext%7D`)).toMatchObject({ code: 'not_a_number' });
    }
    expect(await client.get(entry(1))).not.toBeNull();
  }));

test('ends a page before a gap, and at 4 MiB', () =>
  simulate(async ({ client, cluster }) => {
    for (const _ of upTo(6)) await client.log(LOG).append(Buffer.alloc(900_000, 'a'));
    expect(positionsOf(await send(cluster, `GET ${PATH}`))).toEqual([1, 2, 3, 4]);
    await client.delete(entry(3));
    expect(positionsOf(await send(cluster, `GET ${PATH}`))).toEqual([1, 2]);
  }));

test('finds the oldest entry while entries keep expiring', () =>
  simulate(async ({ client, cluster, sleep }) => {
    for (const _ of upTo(30)) {
      await client.log(LOG).append('', { ttl: '200ms' });
      const page = await send(cluster, `GET ${PATH}?after=oldest`);
      expect([page.first, page.last]).toEqual([page.entries[0].position, page.entries.at(-1).position]);
      await sleep(30);
    }
  }));

test('wakes the waiting readers on every node, with small and large entries and whole transactions', () =>
  simulate(async ({ client, cluster, sleep }) => {
    const appends = [
      { append: () => client.log(LOG).append('small'), positions: [1], bytes: 5 },
      { append: () => client.log(LOG).append('x'.repeat(10_000)), positions: [2], bytes: 10_000 },
      { append: () => fill(client, 3), positions: [3, 4], bytes: 1 },
    ];
    for (const { append, positions, bytes } of appends) {
      const waiting = ['n1', 'n2', 'n3'].map((node) =>
        send(cluster, `GET ${PATH}?after=latest&wait=1m&limit=2`, undefined, node),
      );
      await sleep(500);
      const startMs = cluster.node('n1').kv.unixMs();
      await append();
      for (const page of await Promise.all(waiting)) {
        expect([positionsOf(page), page.first, page.entries[0].value.length]).toEqual([positions, '1', bytes]);
        expect(await send(cluster, `GET ${PATH}?after=${page.cursor}`)).toMatchObject({ status: 200 });
      }
      expect(cluster.node('n1').kv.unixMs() - startMs).toBeLessThan(200);
    }
    expect(await send(cluster, `GET ${PATH}?after=5&wait=20s`)).toMatchObject({ status: 200, entries: [], last: '5' });
  }));

test('misses no append, whenever it commits during the start of a wait', () =>
  simulate(async ({ client, cluster, sleep }) => {
    for (const delayMs of upTo(24)) {
      // Every third round finds the watch of the earlier rounds closed.
      if (delayMs % 3 === 0) await sleep(2_500);
      const appending = sleep(delayMs / 2).then(() => client.log(LOG).append(''));
      await sleep(6);
      const page = await send(cluster, `GET ${PATH}?after=${delayMs - 1}&wait=1s`, undefined, 'n2');
      expect(positionsOf(page)).toEqual([delayMs]);
      await appending;
    }
  }));

test('counts waiting readers against the limit on watches, and tells a follower', () =>
  simulate(async ({ cluster, other, sleep }) => {
    const { client } = new TappedClient(cluster, { endpoints: ['http://n1'], direct: false });
    const held = Promise.all(upTo(1_000).map(() => send(cluster, 'GET /v1/logs/%7Bidle%7D?wait=90s')));
    await sleep(500);
    const rejected = await send(cluster, `GET ${PATH}?wait=1s`);
    expect(rejected).toMatchObject({
      status: 429,
      reason: 'watch_limit',
      detail: expect.stringContaining('limits.watchers'),
    });
    expect(await send(cluster, `GET ${PATH}`)).toMatchObject({ status: 200 });
    await expect(client.log(LOG).read({ follow: true }).next()).rejects.toMatchObject({ code: 'overloaded' });
    const told: string[] = [];
    const polling = client
      .log(LOG)
      .read({ follow: true, onStale: ({ code }) => told.push(code) })
      .next();
    await sleep(5_000);
    await other.log(LOG).append('');
    expect([(await polling).value, told]).toMatchObject([{ position: '1' }, ['overloaded']]);
    await other.log('{idle}').append('');
    expect(new Set((await held).flatMap(positionsOf))).toEqual(new Set([1]));
    expect(await send(cluster, `GET ${PATH}?after=1&wait=1s`)).toMatchObject({ status: 200 });
  }));

test('ends a wait when its token is revoked', async () => {
  const { cluster, asRoot, issue } = await secureCluster();
  const { token, id } = await issue('reader', [{ prefix: '{', access: 'read' }]);
  const request = {
    method: 'GET',
    url: `${PATH}?wait=1h`,
    headers: { Authorization: `Bearer ${token}` },
    body: Buffer.alloc(0),
  };
  const waiting = serveRequest(cluster.node('n1'), request);
  await asRoot(`GET ${PATH}?wait=1s`);
  await asRoot(`DELETE /v1/admin/tokens/${id}`);
  expect(await cluster.settle(waiting, 15_000)).toMatchObject({ status: 401 });
});
