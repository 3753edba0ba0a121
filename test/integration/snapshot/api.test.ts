/** Reverse lists, counts and read-only transactions through the HTTP API and the client. */
import { expect, it, vi } from 'vitest';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';
import { keyOn, readAll, run, transfer } from '../txn/helpers.ts';
import { keysOf, list, type Page } from './helpers.ts';

async function setUp(keys: readonly string[]) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  await cluster.settle(Promise.all(keys.map((key) => cluster.send('n1', put(key, '0')))));
  await cluster.scheduler.runFor(500);
  const read = (query: string) => cluster.settle(list(cluster, query));
  async function readPages(query: string): Promise<Page[]> {
    const pages = [await read(query)];
    while (pages.at(-1)!.cursor !== undefined) pages.push(await read(`${query}&cursor=${pages.at(-1)!.cursor}`));
    return pages;
  }
  return { cluster, read, readPages };
}

/** Some keys are prefixes of others, so that a cursor which is off by a byte skips or repeats one. */
const KEYS = ['j', 'k', 'k\0', 'k\0\0', 'k0', 'k00', 'k1', 'k{a}1', 'k{a}2', 'k{a}3', 'k{a~', 'l', 'z'.repeat(1_024)];

it('pages through any range in both directions, and counts it', { tags: 'slow' }, async () => {
  const { read, readPages } = await setUp(KEYS);
  const ranges = {
    '': KEYS,
    'prefix=k': KEYS.slice(1, -2),
    'start=k%00&end=k1': KEYS.slice(2, 6),
    'prefix=k{a}': KEYS.slice(7, 10),
    'start=k{a}2&end=l': KEYS.slice(8, 11),
    'prefix=none': [],
    'start=l&end=k': [],
  };
  for (const [range, keys] of Object.entries(ranges)) {
    expect(await read(`${range}&count_only=true`)).toEqual({ status: 200, count: keys.length });
    for (const mode of ['limit=1', 'limit=2&atomic=false', 'limit=5&consistency=stale']) {
      expect((await readPages(`${range}&${mode}`)).flatMap(keysOf)).toEqual(keys);
      expect((await readPages(`${range}&${mode}&reverse=true`)).flatMap(keysOf)).toEqual(keys.toReversed());
      const counts = await readPages(`${range}&${mode}&reverse=true&count_only=true`);
      expect(counts.reduce((sum, { count }) => sum + count!, 0)).toBe(keys.length);
    }
  }
});

it('rejects a cursor that is malformed or belongs to the other direction, and names it', { tags: 'slow' }, async () => {
  const { read } = await setUp(KEYS);
  const [forward, reverse] = [await read('limit=1'), await read('limit=1&reverse=true')];
  const cases = {
    [`cursor=${forward.cursor}&reverse=true`]: /^cursor .* other direction/,
    [`cursor=${reverse.cursor}`]: /^cursor .* other direction/,
    [`cursor=${reverse.cursor}&count_only=true`]: /^cursor .* other direction/,
    [`cursor=${reverse.cursor}&reverse=true&prefix=k`]: /^cursor .* other bounds/,
    'cursor=!&reverse=true': /^cursor is malformed/,
    'reverse=yes': /^reverse/,
    'count_only=2': /^count_only/,
    'atomic=no': /^atomic/,
  };
  for (const [query, detail] of Object.entries(cases)) {
    expect(await read(query), query).toMatchObject({ status: 400, detail: expect.stringMatching(detail) });
  }
});

it('reads only the shard of a complete hash tag', { tags: 'slow' }, async () => {
  const { read } = await setUp(KEYS);
  const listPage = vi.spyOn(KvStateMachine.prototype, 'listPage');
  await read('prefix=k{a}');
  expect(listPage).toHaveBeenCalledTimes(1);
  await read('prefix=k{a');
  expect(listPage).toHaveBeenCalledTimes(4);
  listPage.mockRestore();
});

it('appends nothing to any log for a list or a read-only transaction', async () => {
  const { cluster, read } = await setUp(KEYS);
  const lastIndexes = () => cluster.nodes.flatMap(({ host }) => host.groups().map((id) => host.get(id)!.lastIndex));
  const before = lastIndexes();
  const keys = [1, 2, 3].map((shard) => keyOn(cluster, shard, 'k'));
  for (const query of ['', 'reverse=true', 'count_only=true', 'prefix=k{a}'])
    expect((await read(query)).status).toBe(200);
  for (const body of [readAll(keys), readAll(['k']), { compare: keys.map((key) => ({ key, exists: true })) }, {}]) {
    expect((await run(cluster, body)).status).toBe(200);
    expect((await run(cluster, body, { idempotencyKey: 'token' })).status).toBe(200);
  }
  await cluster.scheduler.runFor(500);
  expect(lastIndexes()).toEqual(before);
});

it('reads again for a repeated idempotency key, unless a branch of the transaction can write', {
  tags: 'slow',
}, async () => {
  const { cluster } = await setUp(['a', 'b']);
  const readOnly = readAll(['a', 'b']);
  const canWrite = { ...readOnly, failure: transfer('a', 'b').success };
  const values = async (body: object, idempotencyKey: string) =>
    (await run(cluster, body, { idempotencyKey })).results.map(({ value }) => value);
  await values(readOnly, 'first');
  await values(canWrite, 'second');
  await run(cluster, transfer('a', 'b'));
  expect(await values(readOnly, 'first')).toEqual(['-1', '1']);
  expect(await values(canWrite, 'second')).toEqual(['0', '0']);
});

it('chooses the branch of a read-only transaction by the comparisons of all shards', async () => {
  const { cluster } = await setUp(['a', 'b', 'c']);
  const txn = (value: string) => ({
    compare: [
      { key: 'a', exists: true },
      { key: 'b', value },
      { key: 'missing', revision: '0' },
    ],
    success: readAll(['c', 'a', 'c']).success,
    failure: readAll(['missing']).success,
  });
  expect(await run(cluster, txn('0'))).toMatchObject({
    succeeded: true,
    results: [{ key: 'c' }, { key: 'a' }, { key: 'c' }],
  });
  expect(await run(cluster, txn('1'))).toMatchObject({ succeeded: false, results: [{ status: 404 }] });
});

it('serves both kinds of read through a node without replicas', async () => {
  const { cluster } = await setUp(KEYS);
  await cluster.join('n4', ['n1']);
  await cluster.until(() => cluster.node('n4').maps.map !== null, 'the map');
  expect(keysOf(await cluster.settle(list(cluster, 'reverse=true', 'n4')))).toEqual(KEYS.toReversed());
  expect((await run(cluster, readAll(KEYS), { node: 'n4' })).results).toMatchObject(
    KEYS.map((key) => ({ key, value: '0' })),
  );
});
