/** Continuous backup of a simulated cluster: what a point contains, and how the command continues and cleans up. */

import { describe, expect, it, vi } from 'vitest';
import { decodeStoredItem } from '../../../src/kv/api/format/backup-page.ts';
import { StorageError } from '../../../src/kv/tools/backup/archive/target.ts';
import { restorePrefix } from '../../../src/kv/tools/backup/restore-prefix.ts';
import { NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { Destination } from '../../sim/restore/destination.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { recordsOf } from '../../support/sim-follow.ts';
import { expectNoLeftovers, keyOn, startMove } from '../txn/helpers.ts';
import { LARGE, setUp } from './follow-helpers.ts';
import { Gate, gateCommand } from './gates.ts';

const SLOW = { tags: 'slow' };
const keys = (count: number): string[] => Array.from({ length: count }, (_, i) => `k${i}`);
const puts = (names: string[], value: string) => names.map((key) => ({ op: 'put', key, value }) as const);

describe('a restore point', () => {
  it('has the puts, deletions, expiries and large values up to its cut', async () => {
    const { cluster, client, once, values } = await setUp();
    await cluster.settle(client.batch(puts(['kept', 'changed', 'deleted'], '0')));
    const first = await once();
    await cluster.settle(client.put('changed', LARGE));
    await cluster.settle(client.put('brief', '1', { ttlMs: 1_000 }));
    await cluster.settle(client.delete('deleted'));
    const second = await once();
    await cluster.scheduler.runFor(2_000);
    expect(await values(await once())).toEqual({ kept: '0', changed: LARGE });
    expect(await values(second)).toEqual({ kept: '0', changed: LARGE, brief: '1' });
    expect(await values(first)).toEqual({ kept: '0', changed: '0', deleted: '0' });
  });

  it('has a transaction that is committed but unfinished', { tags: 'slow' }, async () => {
    const { cluster, client, once, values } = await setUp();
    const [x, y, z] = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b'), keyOn(cluster, 2, 'c')];
    await once();
    await cluster.settle(client.batch(puts([y, z], LARGE)));
    const gate = gateCommand('txn_finish');
    await cluster.settle(client.txn().put(x, '1').put(y, '1').delete(z).commit());
    expect(await values(await once())).toEqual({ [x]: '1', [y]: '1' });
    expect(cluster.shard(2).txns.locks.size).toBe(2);
    gate.open();
    await expectNoLeftovers(cluster);
    expect(await values(await once())).toEqual({ [x]: '1', [y]: '1' });
  });

  it('reads a large value from the shard to which its key has moved', { tags: 'slow' }, async () => {
    const { cluster, client, once, values } = await setUp();
    const key = keyOn(cluster, 1, 'a');
    await once();
    await cluster.settle(client.put(key, LARGE));
    await startMove(cluster, key, 2);
    await cluster.untilPlanEnds();
    expect(await values(await once())).toEqual({ [key]: LARGE });
  });

  it('follows shards that were created and retired between two runs', SLOW, async () => {
    const { cluster, client, once, expectCurrent, find } = await setUp();
    await once();
    for (const [i, shards] of [4, 1, 2].entries()) {
      await cluster.settle(client.admin.reshard({ shards }));
      await cluster.untilPlanEnds();
      await cluster.settle(client.batch(puts(keys(60 - 20 * i), `${i}`)));
    }
    await expectCurrent(await once());
    expect((await find()).catalog.chains).toHaveLength(1);
  });

  it('has the leases, roles and tokens of its cut, and no idempotency records of its base', {
    tags: 'slow',
  }, async () => {
    const { cluster, client, follow, next, open, expectCurrent } = await setUp();
    await cluster.put('n1', 'k', 'v', { idempotencyKey: 'old' });
    const old = await cluster.settle(client.grantLease({ ttlMs: 60_000 }));
    follow();
    const first = await next();
    await cluster.settle(client.revokeLease(old));
    const lease = await cluster.settle(client.grantLease({ ttlMs: 60_000 }));
    await cluster.settle(client.put('leased', 'v', { lease }));
    await cluster.settle(client.admin.request('POST /v1/admin/tokens', { name: 'new', roles: ['monitor'] }));
    await next();
    const last = await next();
    await expectCurrent(last);
    expect(last.access).toBeUndefined();
    expect((await open(last)).manifest.access?.tokens).toMatchObject([{ name: 'new' }]);
    expect((await open(first)).manifest.access?.tokens).toEqual([]);
    for await (const records of (await open(last)).records())
      for (const record of records) expect(decodeStoredItem(record).kind).toBe('key');
  });

  it('pauses no writes and stores no data while nothing changes', { tags: 'slow' }, async () => {
    const { cluster, follow, next } = await setUp();
    follow();
    await next();
    const pauses = vi.spyOn(cluster.replica(cluster.leaderOf(1)!, 1), 'pauseProposals');
    expect([(await next()).files, (await next()).files]).toEqual([[], []]);
    expect(pauses).not.toHaveBeenCalled();
  });

  it('is the same if its changed keys do not fit in memory', { tags: 'slow' }, async () => {
    const { cluster, client, once, open } = await setUp();
    await cluster.settle(client.batch(puts(keys(200), 'old')));
    await once();
    await cluster.settle(client.batch([...puts(keys(100), 'new'), { op: 'delete', key: 'k150' }]));
    const reader = await open(await once());
    const whole = await recordsOf(reader);
    reader.indexBytes = 1_000;
    const inParts = await recordsOf(reader);
    expect(inParts).toEqual(whole);
    expect([...inParts.keys()]).not.toEqual([...whole.keys()]);
  });

  it('spans several windows and lookups', SLOW, async () => {
    const { cluster, client, once, expectCurrent } = await setUp();
    await once();
    await cluster.settle(client.batch(puts(keys(700), LARGE)));
    await cluster.settle(client.batch(puts(keys(3_000).slice(600), 'w'.repeat(4_000))));
    await cluster.settle(client.batch(keys(50).map((key) => ({ op: 'delete', key }))));
    await expectCurrent(await once());
  });

  it('is previewed without a write', { tags: 'slow' }, async () => {
    const { cluster, client, once, open } = await setUp();
    await cluster.settle(client.batch(puts([...keys(15), 'other'], 'v')));
    const reader = await open(await once());
    await cluster.settle(client.delete('k3'));
    const selection = { kind: 'prefix', bytes: Buffer.from('k') } as const;
    const counts = await cluster.settle(
      restorePrefix(reader, { client, selection, dryRun: true, monotonicMs: () => 0 }),
    );
    expect(counts).toMatchObject({ missing: 1, changed: 0, unchanged: 14 });
    expect(await cluster.value('n1', 'k3')).toBeNull();
  });
});

describe('a gap', SLOW, () => {
  it('follows expired history, and its times cannot be restored', async () => {
    const { cluster, once, find, values, logs } = await setUp();
    cluster.watch.retentionMs = 2_000;
    const before = await once();
    await cluster.put('n1', 'k', 'v');
    await cluster.scheduler.runFor(6_000);
    const after = await once();
    expect(await values(after)).toEqual({ k: 'v' });
    expect(logs).toContainEqual(expect.stringContaining(`gap after ${before.created}`));
    const inGap = (await find()).open(Date.parse(before.created) + 3_000);
    await expect(inGap).rejects.toThrow(new RegExp(`to ${before.created} and .* to ${after.created}$`));
  });

  it('follows a recovery', async () => {
    const { cluster, once, find, expectCurrent } = await setUp();
    await once();
    const lost = ['n2', 'n3'];
    for (const id of lost) cluster.kill(id);
    const { admin } = cluster.node('n1');
    const { confirm } = unwrap(await cluster.settle(admin.recover({ lost }, 30_000)));
    unwrap(await cluster.settle(admin.recover({ lost, confirm: confirm! }, 30_000)));
    await expectCurrent(await once());
    expect((await find()).spans).toHaveLength(2);
  });

  it('follows a restore into another cluster, which is rejected until it takes over', async () => {
    const source = await setUp();
    await source.once();
    await source.cluster.put('n1', 'k', 'v');
    const reader = await source.open(await source.once());
    const destination = await Destination.start({ shards: 3, seed: 7 });
    const { cluster, follow, once, takeOver, values, find } = await setUp(destination.cluster, source.storage);
    await expect(cluster.settle(follow().done)).rejects.toThrow('belongs to cluster');
    await destination.restore(reader);
    await expect(cluster.settle(follow().done)).rejects.toThrow('belongs to cluster');
    await takeOver();
    await cluster.scheduler.runFor(5_000);
    expect(await values(await once())).toEqual({ k: 'v' });
    expect((await find()).spans).toHaveLength(2);
  });

  it('does not arise from a base that outlasts the history', async () => {
    const { cluster, client, follow, next, points, find, values } = await setUp();
    cluster.watch.retentionMs = 2_000;
    const gate = new Gate();
    follow({ beforeChange: (name) => name.startsWith('bases/') && gate.pass() });
    await cluster.until(() => gate.arrivals > 0, 'the base');
    await cluster.put('n1', 'k', 'v');
    await cluster.scheduler.runFor(8_000);
    await expect(values()).rejects.toThrow('no full backup is complete');
    expect(await cluster.settle(client.admin.request('GET /v1/cluster', {}))).toMatchObject({ last_backup: null });
    gate.open();
    await next();
    expect(await values(points[2])).toEqual({ k: 'v' });
    expect((await find()).spans).toMatchObject([{ points: points.length }]);
  });
});

describe('the command', SLOW, () => {
  it.each([
    ['count', { points: 2, bytes: 2 ** 30 }],
    ['size', { points: 1_000, bytes: 100 }],
  ])('starts a new base by %s, without a gap', async (_, chainLimits) => {
    const { cluster, follow, next, find, values } = await setUp();
    follow({ chainLimits });
    for (let i = 0; i < 50 && !((await find())?.catalog.chains.length > 1); i++) {
      await cluster.put('n1', 'k', `${i}`);
      expect(await values(await next())).toEqual({ k: `${i}` });
    }
    const { catalog, spans } = await find();
    expect([catalog.chains.length, spans.length]).toEqual([2, 1]);
  });

  it.each([1, 2])(
    'keeps every instant of --keep and the files of others at each step, with %i writers',
    async (writers) => {
      const { cluster, storage, follow, next, points, find, values } = await setUp();
      const problems: string[] = [];
      const beforeChange = async () => problems.push(...((await (await find())?.verify()) ?? []));
      for (let i = 0; i < writers; i++) follow({ keepMs: 6_000, intervalMs: 1_000 + 130 * i, beforeChange });
      await next();
      const foreign = [...storage.files.keys()].map((name) => `${name}.copy`);
      for (const name of foreign) storage.files.set(name, Buffer.from('foreign'));
      for (let i = 0; i < 20; i++) {
        await cluster.put('n1', 'k', `${i}`);
        await cluster.scheduler.runFor(1_200);
        if (i > 6) await (await find()).open(Date.parse(points.at(-1)!.created) - 6_000);
      }
      expect(problems).toEqual([]);
      expect(await values()).toEqual({ k: '19' });
      expect(foreign.filter((name) => !storage.files.has(name))).toEqual([]);
      const remaining = [...storage.files.keys()].filter((name) => !foreign.includes(name));
      for (const { id } of points.slice(0, 5)) expect(remaining.join()).not.toContain(id);
    },
  );

  it('keeps the last complete chain while no new base can be written', async () => {
    const { cluster, once, follow, values } = await setUp();
    cluster.watch.retentionMs = 2_000;
    await cluster.put('n1', 'k', 'old');
    await once();
    await cluster.put('n1', 'k', 'new');
    await cluster.scheduler.runFor(6_000);
    const full = new StorageError('no space left');
    follow({ keepMs: 2_000, beforeChange: (name) => name.startsWith('bases/') && Promise.reject(full) });
    await cluster.scheduler.runFor(10_000);
    expect(await values()).toEqual({ k: 'old' });
  });

  it('frees space on a full target when it is restarted with a shorter --keep', async () => {
    const { cluster, storage, follow, next } = await setUp();
    const { kill } = follow({ chainLimits: { points: 2, bytes: 2 ** 30 } });
    await cluster.scheduler.runFor(12_000);
    kill();
    const { files } = storage;
    const capacity = files.size;
    const isFull = (name: string): boolean => !files.has(name) && files.size >= capacity;
    follow({ keepMs: 2_000, beforeChange: (name) => isFull(name) && Promise.reject(new StorageError('full')) });
    await next();
    expect(files.size).toBeLessThan(capacity);
  });

  it('outlasts outages of the storage and the controller, which the status shows', async () => {
    const { cluster, client, follow, next, find, values } = await setUp();
    const status = async () => (await cluster.settle(client.admin.request('GET /v1/cluster', {}))).last_restore_point;
    let isDown = false;
    follow({ beforeChange: () => isDown && Promise.reject(new StorageError('down')) });
    const { created } = await next();
    isDown = true;
    await cluster.scheduler.runFor(500);
    expect(await status()).toMatchObject({ created, interval_ms: 1_000, overdue: false });
    await cluster.put('n1', 'k', 'v');
    await cluster.scheduler.runFor(64_000);
    const single = { created: new Date(Date.parse(created) + 60_000).toISOString(), keys: 1, bytes: 1 };
    await cluster.settle(client.admin.request('PUT /v1/admin/last-backup', single));
    expect(await status()).toMatchObject({ created, overdue: true });
    for (const id of ['n1', 'n2', 'n3']) void cluster.replica(id, 0).stop();
    isDown = false;
    expect(await values(await next())).toEqual({ k: 'v' });
    const found = await find();
    expect([found.catalog.chains.length, found.spans.length]).toEqual([1, 2]);
    await expect(found.open(Date.parse(single.created))).rejects.toThrow('outside the restorable spans');
  });

  it.each(['while it runs', 'between runs'])('starts a new base if a point is lost %s', async (when) => {
    const { cluster, storage, follow, next, values } = await setUp();
    const { kill } = follow({ keepMs: 24_000 });
    await next();
    await cluster.put('n1', 'k', 'v');
    const { files } = await next();
    storage.files.delete([...storage.files.keys()].find((name) => name.endsWith(files[0]!.name))!);
    if (when === 'between runs') {
      kill();
      follow();
    }
    await cluster.scheduler.runFor(8_000);
    expect(await values()).toEqual({ k: 'v' });
  });

  it('reports no point as restorable after its target has vanished', async () => {
    const { cluster, storage, follow, next, values } = await setUp();
    await cluster.put('n1', 'k', 'v');
    follow();
    await next();
    storage.files.clear();
    expect(await values(await next())).toEqual({ k: 'v' });
  });

  it('stops for another key, and for a cluster of a newer feature level', async () => {
    const { cluster, once, follow } = await setUp();
    await once();
    await expect(cluster.settle(follow({ secret: Buffer.alloc(32) }).done)).rejects.toThrow('.json is not encrypted');
    const newer = await setUp(await SimCluster.healthy({ nodes: 3, shards: 1, level: NEWEST_LEVEL + 1 }));
    await expect(newer.cluster.settle(newer.follow().done)).rejects.toThrow('use a newer version');
  });
});
