/** The events, errors and limits of `GET /v1/watch` on a simulated cluster without faults. */

import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { HistoryClient } from '../../../src/kv/data/watch/history-client.ts';
import { ShardFeed } from '../../../src/kv/data/watch/shard-feed.ts';
import { History } from '../../../src/kv/storage/store/state/history.ts';
import { Replica } from '../../../src/raft/runtime/replica.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';
import { call, ownerOf, rejection, TestWatch } from './test-watch.ts';

let cluster: SimCluster;
beforeEach(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
});
afterEach(() => {
  vi.restoreAllMocks();
  expect(cluster.errors).toEqual([]);
});

const open = (query: string, headers = {}) => TestWatch.open(cluster, 'n2', query, headers);
const historyOf = (key: string) => cluster.shard(ownerOf(cluster, key)).history;
const EXPIRED = { status: 410, code: 'cursor_expired' };

/** Writes 800 KB, far more than a watcher may buffer. */
async function fill(): Promise<string[]> {
  const keys = Array.from({ length: 200 }, (_, i) => `k${i}`).sort();
  await cluster.settle(Promise.all(keys.map((key) => cluster.send('n1', put(key, 'v'.repeat(4_000))))));
  return keys;
}

const keysOf = ({ events }: Pick<TestWatch, 'events'>) => events.flatMap(({ key }) => key ?? []).sort();

describe('events', () => {
  it('reports puts, deletes and expiries of the watched keys only', async () => {
    await cluster.put('n1', '{t}a', 'before');
    const [prefix, key] = [await open('prefix={t}a'), await open('key={t}a')];
    for (const name of ['{t}', '{t}ab', '{t}b', '{t}a']) await cluster.put('n1', name, '1');
    await call(cluster, 'n1', 'DELETE /v1/kv/{t}a');
    await cluster.put('n1', '{t}a', '2', { ttlMs: 100 });
    const expected = ['{t}a=1', 'delete {t}a', '{t}a=2', 'expire {t}a'];
    expect(await key.read(4)).toEqual(expected);
    expect(await prefix.read(5)).toEqual(['{t}ab=1', ...expected]);
    expect(key.events[1]).toMatchObject({ revision: '5', version: 2, content_type: 'text/plain', encoding: 'utf8' });
    expect(key.events[3]).toHaveProperty('expires_in');
  });

  it('omits changed values above 4 KiB, but not initial ones', async () => {
    const watch = await open('key=a');
    for (const bytes of [4_096, 4_097]) await cluster.put('n1', 'a', 'v'.repeat(bytes));
    await watch.read(2);
    expect(watch.events.slice(1).map((event) => event.value?.length ?? event.value_omitted)).toEqual([4_096, true]);
    expect((await open('key=a&initial=true')).events[0]!.value).toHaveLength(4_097);
  });

  it('delivers a change within milliseconds of its response, on every node', async () => {
    for (const node of cluster.machines.keys()) {
      const watch = await TestWatch.open(cluster, node, 'prefix=');
      await cluster.put('n1', 'a', node);
      const respondedMs = cluster.scheduler.nowMs;
      await watch.read(1);
      expect(cluster.scheduler.nowMs - respondedMs).toBeLessThan(5);
    }
  });
});

describe('initial state', { tags: 'slow' }, () => {
  it('is that of the start, and later changes follow synced', async () => {
    const keys = await fill();
    const watch = await TestWatch.connect(cluster, 'n2', 'prefix=k&initial=true');
    await cluster.put('n1', 'k99', 'new');
    await watch.read(201);
    expect(keysOf({ events: watch.events.slice(0, 200).filter(({ value }) => value !== 'new') })).toEqual(keys);
    expect(watch.events.slice(200)).toMatchObject([{ event: 'synced' }, { key: 'k99', value: 'new' }]);
  });

  it('starts over after a disconnect before synced, but not after it', async () => {
    await cluster.put('n1', 'a', '1');
    const { events } = await open('initial=true');
    const resumed = async (at: number) =>
      (await open('initial=true&cursor=old', { 'Last-Event-ID': events[at]!.id })).events.map(({ event }) => event);
    expect(await resumed(0)).toEqual(['reset', 'put', 'synced']);
    expect(await resumed(1)).toEqual(['synced']);
  });

  it('sends a stalled watcher its whole initial state, and then the changes since', { tags: 'slow' }, async () => {
    cluster.watch.retentionMs = 1_000;
    const keys = await fill();
    const watch = await TestWatch.connect(cluster, 'n2', 'initial=true');
    await cluster.put('n1', 'later', '1');
    await cluster.scheduler.runFor(610_000);
    await watch.next('synced');
    expect((await watch.read(201)).at(-1)).toBe('later=1');
    expect(keysOf(watch)).toEqual([...keys, 'later']);
    await cluster.until(() => historyOf('later').bytes === 0, 'the history to be trimmed');
  });

  it('starts over if a view is lost', async () => {
    const keys = await fill();
    const watch = await TestWatch.connect(cluster, 'n2', 'initial=true');
    vi.spyOn(HistoryClient.prototype, 'renew').mockImplementation(() => {});
    await cluster.scheduler.runFor(31_000);
    await watch.next('synced');
    const reset = watch.events.findIndex(({ event }) => event === 'reset');
    expect(reset).toBeGreaterThan(0);
    expect(keysOf({ events: watch.events.slice(reset) })).toEqual(keys);
  });
});

describe('cursors', () => {
  it('resumes after a delete at the floor, and expires just before it', { tags: 'slow' }, async () => {
    const watch = await open('key=a');
    await cluster.put('n1', 'a', '1');
    await call(cluster, 'n1', 'DELETE /v1/kv/a');
    await watch.read(2);
    cluster.watch.retentionMs = 1_000;
    await cluster.until(() => historyOf('a').bytes === 0, 'the history to be trimmed');
    await cluster.put('n1', 'a', '2');
    expect(await rejection(cluster, 'n2', `key=a&cursor=${watch.events[1]!.id}`)).toMatchObject(EXPIRED);
    expect(await (await open(`key=a&cursor=${watch.events[2]!.id}`)).read(1)).toEqual(['a=2']);
  });

  it('keeps an idle watch resumable with progress events', { tags: 'slow' }, async () => {
    cluster.watch.retentionMs = 1_000;
    const watch = await open('prefix=idle');
    const first = watch.cursor;
    await cluster.put('n1', 'a', '1');
    // With this retention, `progress` comes four times a second.
    for (let i = 0; i < 20; i++) await watch.next('progress');
    expect(await rejection(cluster, 'n3', `prefix=idle&cursor=${first}`)).toMatchObject(EXPIRED);
    expect((await open(`prefix=idle&cursor=${watch.cursor}`)).changes).toEqual([]);
  });

  it('rejects invalid requests and names the field', async () => {
    const { cursor } = await open('prefix=a');
    for (const [query, field] of [
      ['cursor=nonsense', 'cursor'],
      [`prefix=a&cursor=${cursor}0`, 'cursor'],
      [`prefix=b&cursor=${cursor}`, 'cursor'],
      [`key=a&cursor=${cursor}`, 'cursor'],
      ['key=a&prefix=a', 'prefix'],
      ['key=', 'key'],
      ['prefix=%zz', 'prefix'],
      ['initial=maybe', 'initial'],
    ] as const) {
      expect(await rejection(cluster, 'n1', query), query).toMatchObject({
        status: 400,
        detail: expect.stringContaining(field),
      });
    }
  });
});

describe('transactions', () => {
  const write = (keys: string[]) =>
    call(
      cluster,
      'n1',
      'POST /v1/txn',
      {},
      JSON.stringify({ success: keys.map((key) => ({ op: 'put', key, value: '1' })) }),
    );

  it('resumes in the middle of one', { tags: 'slow' }, async () => {
    const watch = await open('prefix=');
    await write(['{a}1', '{a}2', '{a}3', '{b}1', '{b}2']);
    const all = await watch.read(5);
    expect(new Set(watch.events.slice(1).map(({ revision }) => revision)).size).toBe(1);
    for (let seen = 1; seen <= 5; seen++) {
      const resumed = await TestWatch.open(cluster, 'n3', `cursor=${watch.events[seen]!.id}`);
      await resumed.next('progress');
      expect(resumed.changes.sort()).toEqual(all.slice(seen).sort());
    }
  });

  it('includes an acknowledged one in the initial state before its participants have finished', async () => {
    const { propose } = Replica.prototype;
    vi.spyOn(Replica.prototype, 'propose').mockImplementation(function (this: Replica, data, waiter) {
      cluster.scheduler.after(100, () => propose.call(this, data, waiter));
    });
    await write(['a', 'b']);
    expect((await open('key=b&initial=true')).events).toMatchObject([{ value: '1' }, { event: 'synced' }]);
  });
});

describe('limits', () => {
  it('buffers little for a slow watcher, which loses nothing and delays nobody', { tags: 'slow' }, async () => {
    const [slow, fast] = [await open('prefix=k'), await open('prefix=k')];
    const keys = await fill();
    for (const watch of [fast, slow]) {
      await watch.read(200);
      expect(keysOf(watch)).toEqual(keys);
    }
    expect(slow.largestChunk).toBeLessThan(70 * 1024);
  });

  it('trims by size, and ends a watch that has fallen below the floor', { tags: 'slow' }, async () => {
    cluster.watch.historyBytes = 65_536;
    const slow = await open('prefix=k');
    await fill();
    await cluster.scheduler.runFor(500);
    for (const shard of [1, 2]) expect(cluster.shard(shard).history.bytes).toBeLessThanOrEqual(65_536);
    expect(await slow.next('error')).toMatchObject(EXPIRED);
    expect(await slow.stream.next()).toBeNull();
  });

  it('trims within seconds if a member is short of disk space', { tags: 'slow' }, async () => {
    await cluster.put('n1', 'a', '1');
    const follower = cluster.leaderOf(ownerOf(cluster, 'a')) === 'n1' ? 'n2' : 'n1';
    cluster.machine(follower).disk.nearlyFull = true;
    expect(await cluster.until(() => historyOf('a').bytes === 0, 'the history to be trimmed')).toBeGreaterThan(9_000);
  });

  it('serves 1,000 watchers with one read, wakes only the one concerned, and rejects more', {
    tags: 'slow',
  }, async () => {
    const watches: TestWatch[] = [];
    for (let i = 0; i < 1_000; i++) watches.push(await open(`prefix=${i}/`));
    await cluster.scheduler.runFor(10);
    const [reads, wakeups] = [vi.spyOn(History.prototype, 'read'), vi.spyOn(ShardFeed.prototype, 'next')];
    await cluster.put('n1', '7/a', '1');
    expect(await watches[7]!.read(1)).toEqual(['7/a=1']);
    expect(reads.mock.results.filter(({ value }) => value.events.length > 0)).toHaveLength(1);
    expect(wakeups).toHaveBeenCalledOnce();
    expect(await rejection(cluster, 'n2', 'key=a')).toMatchObject({ status: 429 });
    watches[0]!.stream.close();
    await open('key=a');
  });

  it('stops reading when the last watcher has left', { tags: 'slow' }, async () => {
    (await open('prefix=')).stream.close();
    await cluster.scheduler.runFor(1_100);
    const reads = vi.spyOn(History.prototype, 'read');
    await cluster.put('n1', 'a', '1');
    await cluster.scheduler.runFor(1_100);
    expect(reads).not.toHaveBeenCalled();
  });
});
