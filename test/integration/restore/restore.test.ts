/** Restores into a simulated cluster, through the client and the admin routes. */
import { describe, expect, it, vi } from 'vitest';
import { joinRecords } from '../../../src/kv/api/format/backup-page.ts';
import { encodeIdempotency, idempotencyId } from '../../../src/kv/api/format/idempotency-codec.ts';
import { encodePageRecord, PageKind } from '../../../src/kv/api/format/page-codec.ts';
import type { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { restoreCluster } from '../../../src/kv/tools/backup/restore-cluster.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { keyRecord, keyRecords } from '../../kv/tools/backup/sample-backup.ts';
import { backupOf, Destination, INTERRUPTED } from '../../sim/restore/destination.ts';
import { collectBackup } from '../../support/collect-backup.ts';
import { get, put, type SimCluster } from '../../support/sim-cluster.ts';
import { call, rejection, TestWatch } from '../watch/test-watch.ts';

const KEYS = 100;
const backup = await backupOf(keyRecords(KEYS));

const nowOf = (cluster: SimCluster): number => Math.floor(cluster.machine('n1').clock!.wallMs());

async function writeRevision({ cluster, client }: Destination): Promise<number> {
  return Number((await cluster.settle(client.put('k0', 'new'))).revision);
}

async function interrupted(): Promise<Destination> {
  const destination = await Destination.start();
  await expect(destination.restore(backup, 0.5)).rejects.toBe(INTERRUPTED);
  expect(destination.storedKeys()).toBeGreaterThan(0);
  return destination;
}

describe('a restore', () => {
  it('keeps content types, versions, expiry times and idempotent results, and allows a reshard', async () => {
    const destination = await Destination.start({ shards: 3 });
    const { cluster, client } = destination;
    const [key, soonMs] = [Buffer.from('k1'), nowOf(cluster) + 2_000];
    const slot = slotOfKey(key);
    const stored = { kind: 'stored', created: false, revision: 7, version: 3 } as const;
    const row = encodeIdempotency(idempotencyId(slot, key, 'once'), slot, Buffer.alloc(16, 1), soonMs, stored);
    const extras = [
      keyRecord('soon', soonMs),
      keyRecord('past', 2),
      encodePageRecord(PageKind.Idempotency, key, 'once', row),
    ];
    const { revision } = await destination.restore(await backupOf([...keyRecords(KEYS), ...extras]));

    expect(await cluster.put('n2', 'k1', 'x', { idempotencyKey: 'once' })).toMatchObject(stored);
    const restored = { value: Buffer.from('value of k1'), contentType: 'text/x-sample', version: 3 };
    expect(await cluster.execute('n2', get('k1'))).toMatchObject({ ...restored, revision: Number(revision) });
    expect([await cluster.value('n1', 'past'), await cluster.value('n1', 'soon')]).toEqual([null, 'value of soon']);
    await cluster.scheduler.runFor(soonMs - nowOf(cluster) + 500);
    expect(destination.storedKeys()).toBe(KEYS);

    await cluster.settle(client.admin.reshard({ shards: 2 }));
    await cluster.untilPlanEnds();
    expect(cluster.controller().map()!.shards).toHaveLength(2);
    expect(destination.storedKeys()).toBe(KEYS);
    await cluster.settle(client.put('k1', 'new', { ifMatch: revision }));
    expect(cluster.errors).toEqual([]);
  });

  it.each([3_000, 25_000])('appends a page once although its commit takes %i ms', { tags: 'slow' }, async (syncMs) => {
    const { cluster, client } = await interrupted();
    await cluster.scheduler.runFor(1_000);
    const { restore } = await cluster.settle(client.admin.request('GET /v1/admin/restore', {}));
    for (const machine of cluster.machines.values()) machine.log!.setSyncLatency(syncMs, syncMs);
    const proposals = [1, 2].map((shard) => vi.spyOn(cluster.replica(cluster.leaderOf(shard)!, shard), 'propose'));
    const page = { id: restore!.id, upload: joinRecords(keyRecords(KEYS)) };
    await cluster.settle(client.admin.request('PUT /v1/admin/restore/{id}/records', page, { timeoutMs: 60_000 }));
    expect(proposals.map(({ mock }) => mock.calls.length)).toEqual([1, 1]);
  });

  it('limits the records of a page, however small they are', { tags: 'slow' }, async () => {
    const destination = await Destination.start();
    const request = vi.spyOn(destination.client.admin, 'request');
    const options = { ...destination.options(), pageBytes: 1024 * 1024 };
    await destination.cluster.settle(restoreCluster(await backupOf(keyRecords(3_000)), options));
    expect(request.mock.calls.filter(([operation]) => operation.endsWith('/records'))).toHaveLength(2);
  });

  it('does not repeat revisions, cursors or sessions when a backup is restored twice', { tags: 'slow' }, async () => {
    const first = await Destination.start();
    const { revision } = await first.restore(backup);
    const issued = await writeRevision(first);
    expect(issued).toBeGreaterThan(Number(revision));
    const watch = await TestWatch.bookmark(first.cluster, 'prefix=');

    const second = await Destination.start({ seed: 2, scheduler: first.cluster.scheduler });
    expect(Number((await second.restore(backup)).revision)).toBeGreaterThan(issued);
    expect(await rejection(second.cluster, 'n1', watch)).toMatchObject({ code: 'invalid_argument' });
    const session = { 'X-Quorate-Session': first.client.sessionToken };
    expect(String((await call(second.cluster, 'n1', 'GET /v1/kv/k0', session)).body)).toContain('another cluster');
  });

  it('exceeds the counters of the backup and of the destination when the clock is behind them', {
    tags: 'slow',
  }, async () => {
    const destination = await Destination.start();
    await destination.restore(await backupOf([], { revision: 3e15 }));
    const issued = await writeRevision(destination);
    expect(issued).toBeGreaterThan(3e15);
    await destination.cluster.settle(destination.client.delete('k0'));
    expect(Number((await destination.restore(backup)).revision)).toBeGreaterThan(issued);
  });

  it("ends the destination's watches, expires their cursors and still trims the old history", {
    tags: 'slow',
  }, async () => {
    const destination = await Destination.start({ shards: 1 });
    const { cluster, client } = destination;
    await cluster.settle(client.put('a', '1').then(() => client.delete('a')));
    const watch = await TestWatch.open(cluster, 'n2', 'prefix=');
    await destination.restore(backup);
    await watch.next('error');
    expect(await rejection(cluster, 'n1', `prefix=&cursor=${watch.cursor}`)).toMatchObject({ code: 'cursor_expired' });
    expect((await TestWatch.open(cluster, 'n1', 'prefix=&initial=true')).changes).toHaveLength(KEYS);
    expect(cluster.shard(1).history.bytes).toBeGreaterThan(0);
    cluster.watch.retentionMs = 1;
    await cluster.until(() => cluster.shard(1).history.bytes === 0, 'the history to be trimmed');
  });

  it('is not seen in part by a list that reads one shard before it and another after it', {
    tags: 'slow',
  }, async () => {
    const destination = await Destination.start();
    const { cluster } = destination;
    await cluster.scheduler.runFor(1_000);
    const restored = destination.sleep(20).then(() => restoreCluster(backup, destination.options()));
    for (const node of cluster.nodes) {
      const machine = node.host.get(2)!.machine as KvStateMachine;
      const listPage = machine.listPage.bind(machine);
      vi.spyOn(machine, 'listPage').mockImplementation((request) => restored.then(() => listPage(request)));
    }
    expect(JSON.parse(String((await call(cluster, 'n1', 'GET /v1/kv')).body)).items).toHaveLength(KEYS);
  });

  it('does not complete while a replica that missed it still serves stale reads', { tags: 'slow' }, async () => {
    const destination = await Destination.start();
    const { cluster } = destination;
    await cluster.scheduler.runFor(1_000);
    const staleRead = async () =>
      (await call(cluster, 'n3', 'GET /v1/kv/k0?consistency=stale&max_staleness=10s')).status;
    cluster.isolate('n3');
    expect(await staleRead()).toBe(404);
    // Requests that time out at n3 would by themselves outlast its stale reads.
    const client = cluster.http.client({
      endpoints: ['http://n1:80'],
      timeoutMs: 10_000,
      direct: false,
      random: cluster.random,
    });
    await cluster.settle(restoreCluster(backup, { ...destination.options(), client }));
    expect(await staleRead()).toBe(503);
  });
});

describe('a restore is rejected', { tags: 'slow' }, () => {
  it('without any change if the cluster has keys', async () => {
    const destination = await Destination.start();
    await destination.cluster.put('n1', 'mine', '1');
    await expect(destination.restore(backup)).rejects.toThrow('the cluster is not empty: it has 1 key');
    expect(destination.cluster.controller().map()!.restore).toBeUndefined();
  });

  it('if a write commits between the first check and the closing of its shard', async () => {
    const destination = await Destination.start();
    const { cluster } = destination;
    await cluster.scheduler.runFor(1_000);
    const leader = cluster.leaderOf(cluster.node('n1').maps.ownerOf(slotOfKey(Buffer.from('mine'))))!;
    const unsubscribe = cluster.controller().onChange(() => {
      unsubscribe();
      void cluster.send(leader, put('mine', '1'));
    });
    await expect(destination.restore(backup)).rejects.toThrow('aborted: the cluster is not empty');
    const { items } = JSON.parse(String((await call(cluster, 'n1', 'GET /v1/kv')).body));
    expect(items).toMatchObject([{ key: 'mine', value: '1' }]);
  });

  it('during a plan', async () => {
    const destination = await Destination.start();
    const { cluster, client } = destination;
    await cluster.settle(client.admin.reshard({ shards: 3 }));
    await expect(destination.restore(backup)).rejects.toThrow('plan p1 is not finished');
  });
});

describe('an interrupted restore', { tags: 'slow' }, () => {
  it('keeps the cluster closed, says so, and completes when it is run again', async () => {
    const destination = await interrupted();
    const { cluster, client } = destination;
    const reads = ['linearizable', 'session', 'stale'].flatMap((level) =>
      ['/v1/kv/k0', '/v1/kv'].map((path) => `GET ${path}?consistency=${level}`),
    );
    for (const line of [...reads, 'PUT /v1/kv/a', 'DELETE /v1/kv/k0', 'GET /v1/watch?prefix=&initial=true']) {
      const { status, body } = await call(cluster, 'n2', line);
      expect([status, String(body)], line).toEqual([503, expect.stringContaining('a backup is being restored')]);
    }
    expect((await cluster.settle(client.admin.cluster())).health).toContain('a restore is in progress');
    await expect(cluster.settle(client.admin.reshard({ shards: 3 }))).rejects.toThrow('a restore is in progress');
    await expect(destination.restore(await backupOf([]))).rejects.toThrow('another backup');
    await expect(cluster.settle(collectBackup(cluster.scheduler, { client }))).rejects.toThrow(
      'cannot start the backup: a restore is in progress',
    );

    await destination.restore(backup);
    expect(destination.storedKeys()).toBe(KEYS);
    await expect(destination.restore(backup)).rejects.toThrow('this backup was restored into it');
    await expect(destination.abort()).rejects.toThrow('no restore is in progress');
  });

  it("measures TTLs from a shard's own clock if version 0.2.0 left that far ahead", async () => {
    const destination = await Destination.start();
    const clockMs = 9e12;
    const ageMs = nowOf(destination.cluster) - Date.parse(backup.manifest.created);
    await destination.restore(await backupOf([keyRecord('k', clockMs + ageMs + 600_000)], { clock_ms: clockMs }));
    expect(await destination.cluster.execute('n1', get('k'))).toMatchObject({
      expiresInMs: expect.closeTo(600_000, -4),
    });
  });

  it('must be aborted if an older version began it with leases', async () => {
    const destination = await Destination.start();
    const begin = { after: null, backup: backup.manifest.id, keys: KEYS + 2, revision: 7, clock_ms: 1 };
    await destination.cluster.settle(destination.client.admin.request('PUT /v1/admin/restore', begin));
    await expect(destination.restore(backup)).rejects.toThrow('restore --abort');
  });

  it('rejects a corrupt page and a premature commit', async () => {
    const { cluster, client } = await interrupted();
    const id = `r${cluster.controller().map()!.restore!.id}`;
    const upload = joinRecords([keyRecord('a').fill(0, 20, 30)]);
    const load = client.admin.request('PUT /v1/admin/restore/{id}/records', { id, upload });
    await expect(cluster.settle(load)).rejects.toMatchObject({ code: 'invalid_body' });
    const commit = client.admin.request('PUT /v1/admin/restore/{id}/commit', { id });
    await expect(cluster.settle(commit)).rejects.toThrow(/has loaded \d+ of 100 keys/);
  });

  it('can be aborted, which leaves an empty cluster that ignores a late duplicate', async () => {
    const destination = await interrupted();
    const { cluster, client } = destination;
    const aborted = await destination.abort();
    const begin = { after: null, backup: backup.manifest.id, keys: KEYS, revision: 7, clock_ms: 1 };
    expect(await cluster.settle(client.admin.request('PUT /v1/admin/restore', begin))).toEqual(aborted);
    expect([destination.storedKeys(), await cluster.value('n1', 'k0')]).toEqual([0, null]);
    await destination.restore(await backupOf([keyRecord('other')]));
    expect(destination.storedKeys()).toBe(1);
  });
});
