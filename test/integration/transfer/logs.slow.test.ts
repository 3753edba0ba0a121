/** A log's positions, and fingerprints, across reshards, failovers, restores and a mirror's promotion. */
import { expect, it } from 'vitest';
import { entryKey } from '../../../src/kv/api/data/log-keys.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { promote } from '../../../src/kv/tools/mirror/destination.ts';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { backupOf, Destination } from '../../sim/restore/destination.ts';
import { collectBackup } from '../../support/collect-backup.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { LARGE, setUp } from '../backup/follow-helpers.ts';
import { mapOf, ownerOf, reshard, type SimCluster } from '../scenarios/helpers.ts';
import { entriesOf } from './log-scene.ts';
import { ALL, scenario } from './mirror-scene.ts';

const LOGS = ['{a}', '{b}', '{c}', '{d}'];

async function append(client: QuorateClient, log: string, count: number): Promise<void> {
  for (let left = count; left > 0; left -= 400) {
    const txn = client.txn().append(log, 'v');
    for (let i = 1; i < Math.min(left, 400); i++) txn.append(log, 'v');
    await txn.commit();
  }
}

/** Appends once more, checks that the entries are exactly 1 to the new position, and returns that position. */
async function continueLog(client: QuorateClient, log: string): Promise<number> {
  const position = Number((await client.log(log).append('next')).position);
  const positions: number[] = [];
  for await (const entry of client.log(log).read()) positions.push(Number(entry.position));
  expect(positions).toEqual(Array.from({ length: position }, (_, i) => i + 1));
  return position;
}

/** Appends to each log until `stop` is called, which returns the positions that each has acknowledged. */
function keepAppending(client: QuorateClient, sleep: (delayMs: number) => Promise<void>) {
  let isStopped = false;
  const running = LOGS.map(async (log) => {
    const positions: number[] = [];
    for (; !isStopped; await sleep(20)) positions.push(Number((await client.log(log).append('v')).position));
    return positions;
  });
  return (): Promise<number[][]> => {
    isStopped = true;
    return Promise.all(running);
  };
}

it('continues through a split and a merge, while clients append', async () => {
  const destination = await Destination.start({ shards: 1 });
  const { cluster, client } = destination;
  const stop = keepAppending(client, (delayMs) => destination.sleep(delayMs));
  await reshard(cluster, 3);
  expect(new Set(LOGS.map((log) => ownerOf(mapOf(cluster), log))).size).toBeGreaterThan(1);
  await reshard(cluster, 1);
  for (const [i, positions] of (await cluster.settle(stop())).entries()) {
    expect(positions).toEqual(positions.map((_, at) => at + 1));
    expect(await cluster.settle(continueLog(client, LOGS[i]!))).toBe(positions.length + 1);
  }
});

it('continues after the restore of a backup and of a point that were taken while clients appended', async () => {
  const { cluster, client, follow, next, open } = await setUp();
  const stop = keepAppending(client, (delayMs) => new Promise((resolve) => cluster.scheduler.after(delayMs, resolve)));
  follow({ access: false });
  await next();
  const point = await open(await next());
  const { pages, manifest } = await cluster.settle(collectBackup(cluster.scheduler, { client }));
  await cluster.settle(stop());
  const revision = Math.max(...manifest.shards.map((shard) => shard.revision));
  const backup = await backupOf(pages, { revision });
  await backup.verify();
  for (const each of [point, backup]) {
    const destination = await Destination.start({ shards: 3 });
    await destination.restore(each);
    for (const log of LOGS)
      expect(await destination.cluster.settle(continueLog(destination.client, log))).toBeGreaterThan(1);
  }
});

it('continues after the restore of a prefix at feature level 5, also over a log that has grown', async () => {
  const destination = await Destination.start({ level: LEVEL_5 });
  const { cluster, client } = destination;
  const next = () => cluster.settle(continueLog(client, '{a}'));
  await cluster.settle(append(client, '{a}', 3));
  await cluster.settle(client.put('{a}-count', '3'));
  const { pages, manifest } = await cluster.settle(collectBackup(cluster.scheduler, { client }));
  const backup = await backupOf(pages, { revision: Math.max(...manifest.shards.map((shard) => shard.revision)) });
  await backup.verify();

  await cluster.settle(append(client, '{a}', 2));
  await cluster.settle(client.put('{a}-count', '5'));
  await cluster.settle(client.delete(entryKey(Buffer.from('{a}'), 1n)));
  for (const dryRun of [true, false])
    expect(await destination.restorePrefix(backup, '', { dryRun })).toMatchObject({ restored: 2, kept: 1 });
  expect(await next()).toBe(6);
  const selection = { kind: 'key', bytes: Buffer.from('{a}') } as const;
  await destination.restorePrefix(backup, '', { selection, exact: true });
  expect(await next()).toBe(7);
  await destination.restorePrefix(backup, '', { exact: true });
  expect(await next()).toBe(4);
  await cluster.settle(client.deletePrefix('{a}'));
  await destination.restorePrefix(backup, '{a}');
  expect(await next()).toBe(4);
});

for (const transactions of [1, 2, 3, 4, 5, 6, 7, 8]) {
  scenario(`continues at a mirror that is promoted after ${transactions} transactions of a point`, async (scene) => {
    const { source, destination } = scene;
    await append(source, '{a}', 10);
    const first = scene.start({ once: true });
    await first.ended;
    await append(source, '{a}', 2_000);
    const { writer, ended } = scene.start({ once: true });
    const txn = writer.client.txn.bind(writer.client);
    let left = transactions;
    writer.client.txn = () => {
      if (left-- <= 0) throw new Error('killed');
      return txn();
    };
    await ended;
    await promote(destination, ALL);
    expect([11, 2_011]).toContain(await continueLog(destination, '{a}'));
  });
}

async function send(cluster: SimCluster, method: string, url: string, body?: object) {
  const request = { method, url, headers: {}, body: Buffer.from(JSON.stringify(body) ?? '') };
  return JSON.parse(String((await cluster.settle(serveRequest(cluster.nodes[0]!, request))).body));
}

it('keeps a fingerprint valid across a failover, a split and a merge, until its range changes', async () => {
  const { cluster, client } = await Destination.start({ shards: 2 });
  const prefixes = ['spread/', '{a}/', '{b}/', 'empty/'];
  for (const prefix of prefixes.slice(0, -1))
    for (let i = 0; i < 20; i++) await cluster.settle(client.put(prefix + i, 'v'));
  const compare: object[] = [];
  for (const prefix of prefixes) {
    const { fingerprint } = await send(cluster, 'GET', `/v1/kv?prefix=${encodeURIComponent(prefix)}&fingerprint=true`);
    compare.push({ fingerprint });
  }
  async function expectAll(holds: boolean): Promise<void> {
    for (const each of compare)
      for (const success of [[], [{ op: 'put', key: '{a}', value: 'v' }]])
        expect(await send(cluster, 'POST', '/v1/txn', { compare: [each], success })).toMatchObject({
          succeeded: holds,
        });
  }
  const leader = cluster.leaderOf(1)!;
  cluster.kill(leader, 'power-cut');
  await cluster.until(() => [1, 2].every((shard) => cluster.leaderOf(shard) !== null), 'new leaders');
  await expectAll(true);
  await cluster.start(leader);
  await cluster.untilHealthy();
  for (const shards of [4, 1]) {
    await reshard(cluster, shards);
    await expectAll(true);
  }
  for (const prefix of prefixes) await cluster.settle(client.put(`${prefix}0`, 'v'));
  await expectAll(false);
});

it('keeps cursors in a restored point, and tells a reader that it has gone back', async () => {
  const { cluster, client, follow, next, open, expectCurrent } = await setUp();
  const log = client.log('{a}');
  await cluster.settle(log.append('in the base'));
  follow({ access: false });
  await next();
  for (const value of ['small', LARGE]) await cluster.settle(log.append(value));
  await next();
  const stored = await next();
  await expectCurrent(stored);
  const point = await open(stored);
  const original = await cluster.settle(entriesOf(client, '{a}'));
  await cluster.settle(log.append('lost'));
  const { cursor } = (await cluster.settle(Array.fromAsync(log.read()))).at(-1)!;
  for (const isWhole of [true, false]) {
    const copy = await Destination.start();
    await (isWhole ? copy.restore(point) : copy.restorePrefix(point, '{a}'));
    expect(await copy.cluster.settle(entriesOf(copy.client, '{a}'))).toEqual(original);
    await copy.cluster.settle(append(copy.client, '{a}', 2));
    const reading = Array.fromAsync(copy.client.log('{a}').read({ after: cursor }));
    await expect(copy.cluster.settle(reading)).rejects.toMatchObject({ code: 'log_rewound' });
  }
  const old = await Destination.start({ level: LEVEL_5 });
  await expect(old.restore(point)).rejects.toThrow('belongs to a log of feature level 6');
  expect(await old.cluster.settle(old.client.admin.request('GET /v1/admin/restore', {}))).toEqual({ restore: null });
});
