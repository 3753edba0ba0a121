/** Lists with a delimiter. */
import { expect, test, vi } from 'vitest';
import type { ListOptions, PageOptions, QuorateClient } from '../../../src/kv/client/index.ts';
import { AppliedState } from '../../../src/raft/runtime/apply/applied-state.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { simulate } from '../client/tapped-client.ts';
import { send, upTo } from '../logs/helpers.ts';
import { beforeConfirm } from './helpers.ts';

const store = (client: QuorateClient, keys: readonly (string | Buffer)[]) =>
  client.batch(keys.map((key) => ({ op: 'put', key, value: '1' })));

/** Returns the keys and folders of all pages, each page in the order of the list. Folders end in `*`. */
async function entriesOf(client: QuorateClient, options: ListOptions & PageOptions) {
  const entries: string[] = [];
  let cursor: string | null = null;
  do {
    const page = await client.listPage({ ...options, cursor });
    const names = [...page.items.map(({ key }) => [`${key}`, '']), ...page.prefixes!.map((key) => [`${key}`, '*'])];
    expect(names.length).toBeLessThanOrEqual(options.pageSize ?? 100);
    names.sort(([a], [b]) => (a! < b! === !options.reverse ? -1 : 1));
    entries.push(...names.map((name) => name.join('')));
    cursor = page.cursor;
  } while (cursor !== null);
  return entries;
}

test('returns each key and folder once, for any prefix, bounds, direction and page size', { tags: 'slow' }, () =>
  simulate(
    async ({ client }) => {
      const random = new SeededRandom(1);
      const word = (maxLength: number) =>
        upTo(random.int(1, maxLength))
          .map(() => random.pick(['a', 'b', '/', '0', '::']))
          .join('');
      const keys = [...new Set(upTo(600).map(() => word(6)))].sort();
      await store(client, keys);
      for (const _ of upTo(60)) {
        const [prefix, delimiter] = [random.chance(0.4) ? '' : word(2), random.pick(['/', '/', '::', 'a/'])];
        const [start, end] = random.chance(0.5) ? [] : [word(4), word(4)].sort();
        const expected = keys
          .filter((key) => key.startsWith(prefix) && (start === undefined || (key >= start && key < end!)))
          .map((key) => {
            const at = key.indexOf(delimiter, prefix.length);
            return at < 0 ? key : `${key.slice(0, at + delimiter.length)}*`;
          });
        const [reverse, snapshot] = [random.chance(0.5), random.chance(0.3)];
        const options = { prefix, start, end, delimiter, reverse, snapshot, pageSize: random.pick([3, 10, 100]) };
        expect([options, await entriesOf(client, options)]).toEqual([
          options,
          [...new Set(reverse ? expected.reverse() : expected)],
        ]);
      }
    },
    { shards: 3 },
  ),
);

test('skips over a folder instead of reading it', () =>
  simulate(async ({ client }) => {
    await store(
      client,
      upTo(2_000).map((number) => `f${number % 2}/${number}`),
    );
    let rows = 0;
    const { snapshotRange } = AppliedState.prototype;
    vi.spyOn(AppliedState.prototype, 'snapshotRange').mockImplementation(function (this: AppliedState, ...args) {
      const snapshot = snapshotRange.apply(this, args);
      const range: typeof snapshot.range = async (part) => {
        const read = await snapshot.range(part);
        rows += read.length;
        return read;
      };
      return { range, close: () => snapshot.close() };
    });
    expect(await entriesOf(client, { delimiter: '/' })).toEqual(['f0/*', 'f1/*']);
    expect(rows).toBeGreaterThan(0);
    expect(rows).toBeLessThan(50);
  }));

test('is repeated for a new or emptied folder, but not for a write within a folder', () =>
  simulate(async ({ client, other, cluster, sleep }) => {
    await store(client, ['a/1', 'b/1']);
    const writes = [() => other.put('a/2', ''), () => other.put('c/1', ''), () => other.delete('b/1')];
    const conflicts = () => cluster.nodes.reduce((sum, { snapshots }) => sum + snapshots.conflicts.written, 0);
    const results = [];
    for (const write of writes) {
      // A follower that lags would cause a conflict of its own.
      await sleep(500);
      beforeConfirm(write);
      results.push([(await entriesOf(client, { delimiter: '/' })).map((folder) => folder[0]).join(''), conflicts()]);
    }
    expect(results).toEqual([
      ['ab', 0],
      ['abc', 1],
      ['ac', 2],
    ]);
  }));

test('encodes binary folders, omits expired ones, and rejects a count', () =>
  simulate(async ({ client, cluster, sleep }) => {
    await client.put('gone/1', '', { ttl: '100ms' });
    await store(client, ['a/1', Buffer.from([0xff, 0x2f, 0x31]), Buffer.from([0xff, 0xff])]);
    await sleep(1_500);
    expect(await send(cluster, 'GET /v1/kv?delimiter=/')).toMatchObject({
      prefixes: ['YS8=', '/y8='],
      prefix_encoding: 'base64',
    });
    expect((await client.listPage({ delimiter: Buffer.of(0xff) })).prefixes).toEqual([Buffer.of(0xff)]);
    expect(await send(cluster, 'GET /v1/kv?delimiter=/&count_only=true')).toMatchObject({ status: 400 });
  }));
