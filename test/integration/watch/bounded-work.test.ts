/** Watches whose cursors or numbers are chosen to cost a node as much as possible. */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { type Cursor, CursorCodec, endOfEntry } from '../../../src/kv/api/watch/watch-cursor.ts';
import { ControllerClient } from '../../../src/kv/cluster/map/controller-client.ts';
import { PinnedViews } from '../../../src/kv/cluster/replica/pinned-views.ts';
import { Rpc } from '../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import { HistoryClient } from '../../../src/kv/data/watch/history-client.ts';
import { handleApi } from '../../support/http-exchange.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';
import { reshard } from '../scenarios/helpers.ts';
import { TestWatch } from './test-watch.ts';

let cluster: SimCluster;
beforeEach(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
});
afterEach(() => {
  vi.restoreAllMocks();
  expect(cluster.errors).toEqual([]);
});

function forge(kind: 'key' | 'prefix', cursor: Cursor): string {
  const codec = new CursorCodec(cluster.node('n1').maps.map!.clusterId, { kind, bytes: Buffer.from('k') });
  return `${kind}=k&timeout=60s&cursor=${codec.encode(cursor)}`;
}

const at = (index: number, shards: number): Cursor => ({
  newestShard: shards,
  positions: Array.from({ length: shards }, (_, i) => [i + 1, endOfEntry(index)]),
});

const request = (query: string) =>
  handleApi(cluster.node('n2').kv, { method: 'GET', url: `/v1/watch?${query}`, headers: {}, body: Buffer.alloc(0) });

describe('a forged cursor', () => {
  it.each([
    ['5,000 invented shards', 'prefix', at(1, 5_000), 400],
    ['an invented newest shard', 'prefix', { ...at(1, 2), newestShard: 36 ** 5 }, 400],
    ['several shards for one key', 'key', at(1, 2), 400],
    ['future indexes', 'prefix', at(36 ** 9, 2), 410],
    ['a future index for one key', 'key', at(36 ** 9, 1), 410],
  ] as const)('with %s is rejected at once', { tags: 'slow' }, async (_, kind, cursor, status) => {
    const rpcs = vi.spyOn(Rpc.prototype, 'request');
    const mapReads = vi.spyOn(ControllerClient.prototype, 'map');
    const startMs = cluster.scheduler.nowMs;
    const query = forge(kind, cursor);
    const responses = await cluster.settle(Promise.all(Array.from({ length: 20 }, () => request(query))));
    expect(new Set(responses.map((response) => response.status))).toEqual(new Set([status]));
    expect(cluster.scheduler.nowMs - startMs).toBeLessThan(500);
    expect(mapReads.mock.calls.length).toBeLessThanOrEqual(1);
    expect(rpcs.mock.calls.filter(([, { id }]) => id === Method.Watch).length).toBeLessThanOrEqual(20 * 2 * 4);
  });
});

it('resumes from a cursor that is newer than the map of its node', { tags: 'slow' }, async () => {
  const { maps } = cluster.node('n2');
  const oldMap = maps.map;
  await reshard(cluster, 3);
  const query = await TestWatch.bookmark(cluster, 'prefix=k');
  await cluster.put('n1', 'k1', 'v');
  const outdated = vi.spyOn(maps, 'map', 'get').mockReturnValue(oldMap);
  const offer = vi.spyOn(maps, 'offer').mockImplementation(() => outdated.mockRestore());
  expect(await (await TestWatch.open(cluster, 'n2', query)).read(1)).toEqual(['k1=v']);
  expect(offer).toHaveBeenCalledOnce();
});

it('gives the place of a stalled view to a new one, but not that of a view in use', async () => {
  const replica = cluster.replica('n1', 1);
  const open = async () => ({ index: replica.applied, close: async () => {} });
  const { host } = cluster.node('n1');
  const views = new PinnedViews({ clock: cluster.machine('n1').clock!, host, maxViews: 2, lifetimeMs: 60_000, open });
  const pin = async (id: string) => (await cluster.settle(views.pin(id, replica))) !== null;
  expect([await pin('active'), await pin('stalled'), await pin('new')]).toEqual([true, true, false]);
  views.renew('stalled', true);
  expect([await pin('new'), views.renew('active'), views.renew('stalled')]).toEqual([true, true, false]);
});

it('releases the stalled views for a new one while views keep too much memory', async () => {
  const replica = cluster.replica('n1', 1);
  const open = async () => ({ index: replica.applied, close: async () => {} });
  const { host } = cluster.node('n1');
  const isShortOfMemory = vi.fn(() => false);
  const limits = { maxViews: 10, lifetimeMs: 60_000, isShortOfMemory };
  const views = new PinnedViews({ clock: cluster.machine('n1').clock!, host, open, ...limits });
  const ids = ['stalled 1', 'stalled 2', 'active'];
  const renewAll = () => ids.map((id) => views.renew(id, id !== 'active'));
  for (const id of ids) await cluster.settle(views.pin(id, replica));
  expect(renewAll()).toEqual([true, true, true]);
  isShortOfMemory.mockReturnValue(true);
  expect(await cluster.settle(views.pin('new', replica))).not.toBeNull();
  expect(renewAll()).toEqual([false, false, true]);
});

it('keeps no page from another node while it waits to read the next', { tags: 'slow' }, async () => {
  const valueBytes = 200_000;
  await cluster.join('n4', ['n1']);
  await cluster.untilHealthy();
  for (const key of ['{k}1', '{k}2']) await cluster.put('n1', key, 'v'.repeat(valueBytes));
  const pages = vi.spyOn(HistoryClient.prototype, 'page');
  await (await TestWatch.open(cluster, 'n4', 'initial=true')).read(2);
  expect(Math.max(...pages.mock.calls.map(([, { start }]) => start.buffer.byteLength))).toBeLessThan(valueBytes);
});

it('starts many watches of many shards a few at a time', { tags: 'slow' }, async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 32 });
  const { sample } = HistoryClient.prototype;
  const inFlight = { now: 0, most: 0 };
  vi.spyOn(HistoryClient.prototype, 'sample').mockImplementation(function (this: HistoryClient, ...call) {
    inFlight.most = Math.max(inFlight.most, ++inFlight.now);
    return sample.apply(this, call).finally(() => inFlight.now--);
  });
  const responses = await cluster.settle(Promise.all(Array.from({ length: 40 }, () => request('initial=true'))));
  expect(new Set(responses.map(({ status }) => status))).toEqual(new Set([200]));
  expect(inFlight.most).toBeLessThanOrEqual(256);
});

it('releases a view that was pinned too late for its watch', { tags: 'slow' }, async () => {
  const { pin } = PinnedViews.prototype;
  const late = vi.spyOn(PinnedViews.prototype, 'pin');
  late.mockImplementationOnce(function (this: PinnedViews<never>, ...call) {
    return new Promise<void>((resolve) => cluster.scheduler.after(1_500, resolve)).then(() => pin.apply(this, call));
  });
  await cluster.put('n1', 'k', 'v');
  await (await TestWatch.open(cluster, 'n1', 'key=k&initial=true')).read(1);
  await cluster.scheduler.runFor(1_000);
  const views = late.mock.contexts[0] as PinnedViews<never>;
  expect([1, 2].map((shard) => views.isPinned(shard))).toEqual([false, false]);
});

it('spreads the events of many watchers over turns of the event loop', { tags: 'slow' }, async () => {
  const { kv } = cluster.node('n2');
  const counts = { total: 0, inTurn: 0, mostInTurn: 0 };
  const encode = (): string => {
    if (counts.inTurn++ === 0) cluster.scheduler.after(0, () => Object.assign(counts, { inTurn: 0 }));
    counts.mostInTurn = Math.max(counts.mostInTurn, counts.inTurn);
    counts.total++;
    return ' '.repeat(4_000);
  };
  const watch = {
    filter: { kind: 'prefix', bytes: Buffer.from('{k}') },
    initial: false,
    cursor: null,
    encode,
  } as const;
  const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
  await cluster.settle(Promise.all(Array.from({ length: 300 }, () => kv.watch(watch, context))));
  await cluster.scheduler.runFor(100);
  Object.assign(counts, { total: 0, mostInTurn: 0 });
  await cluster.settle(Promise.all(Array.from({ length: 10 }, (_, i) => cluster.send('n1', put(`{k}${i}`, 'v')))));
  await cluster.scheduler.runFor(500);
  expect(counts.total).toBe(3_000);
  expect(counts.mostInTurn).toBeLessThan(600);
});
