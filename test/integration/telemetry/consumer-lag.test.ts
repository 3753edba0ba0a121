/** The lag of a log's consumers is reported from their stored positions, by one node, wherever the log is. */
import { expect, it, vi } from 'vitest';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { Table } from '../../../src/kv/storage/store/format/key-layout.ts';
import { tableRows } from '../../../src/kv/storage/store/state/slot-table.ts';
import { MAX_CONSUMERS } from '../../../src/kv/telemetry/monitor/consumer-lags.ts';
import { LEVEL_5, slotOfKey } from '../../../src/shardctrl/index.ts';
import { keyRecord } from '../../kv/tools/backup/sample-backup.ts';
import { backupOf, Destination } from '../../sim/restore/destination.ts';
import { scraperOf } from '../../support/scrape.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { TappedClient } from '../client/tapped-client.ts';

const BILLING = '{a}/.consumers/billing';
const SLOT = slotOfKey(Buffer.from('{a}'));

/** Returns the series of all nodes, so that one that two nodes report appears twice. */
async function series(cluster: SimCluster, metric = 'log_consumer_lag'): Promise<[string, number][]> {
  const scrapes = [...cluster.machines.keys()].map((id) => scraperOf(cluster, id)(metric));
  return (await Promise.all(scrapes)).flatMap(Object.entries).sort();
}

/** Starts with a log `{a}` of five entries, whose consumer has handled two. */
async function start(cluster: SimCluster, token?: string) {
  const { client } = new TappedClient(cluster, token === undefined ? {} : { token });
  for (let i = 0; i < 5; i++) await cluster.settle(client.log('{a}').append('entry'));
  const put = (key: string | Buffer, value: string) => cluster.settle(client.put(key, value));
  await put(BILLING, '2');
  return { cluster, client, put };
}

const open = async (options = {}) => start(await SimCluster.healthy({ nodes: 3, shards: 2, ...options }));

async function indexRows(cluster: SimCluster, shard: number): Promise<number> {
  const replica = cluster.replica('n1', shard);
  return (await cluster.settle(replica.settled().then(() => tableRows(replica.engine, Table.ConsumerIndex)))).length;
}

it('follows the log and the position, and ends with the key', async () => {
  const { cluster, client, put } = await open();
  expect(await series(cluster)).toEqual([['{a} billing', 3]]);
  await cluster.settle(client.log('{a}').append('entry'));
  await put('{a}/.consumers/cursor', '5-1799999999999');
  await put('{a}/.consumers/ahead', '9');
  await put('{a}/.consumers/text', 'no position');
  await put('{a}/.consumers/not/one', '1');
  await put('{empty}/.consumers/early', '0');
  const others = [
    ['{a} cursor', 1],
    ['{empty} early', 0],
  ];
  expect(await series(cluster)).toEqual([['{a} ahead', 0], ['{a} billing', 4], ...others]);
  for (const key of [BILLING, '{a}/.consumers/ahead', '{a}/.consumers/text']) await cluster.settle(client.delete(key));
  expect(await series(cluster)).toEqual(others);
  await cluster.untilApplied();
  expect((await indexRows(cluster, 1)) + (await indexRows(cluster, 2))).toBe(2);
});

it('reports a consumer that has stopped, until its log is deleted', async () => {
  const { cluster, client } = await open();
  const log = client.log('{a}');
  await cluster.settle(log.consume('billing', () => {}, { follow: false }));
  await cluster.settle(log.append('entry'));
  expect(await series(cluster)).toEqual([['{a} billing', 1]]);
  await cluster.settle(log.delete());
  expect(await series(cluster)).toEqual([]);
});

it('survives a restart of all nodes, a move and a split', { tags: 'slow' }, async () => {
  const { cluster, put } = await open();
  for (let i = 0; i < 20; i++) await put(`{${i}}/.consumers/c`, '0');
  const expected = await series(cluster);
  expect(expected).toHaveLength(21);
  for (const id of cluster.machines.keys()) cluster.kill(id, 'power-cut');
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  expect(await series(cluster)).toEqual(expected);

  const { admin } = cluster.node('n1');
  const to = cluster.shard(1).serves(SLOT) ? 's2' : 's1';
  unwrap(await cluster.settle(admin.move({ slots: String(SLOT), to, dry_run: false }, 5_000)));
  await cluster.untilPlanEnds();
  expect(await series(cluster)).toEqual(expected);
  unwrap(await cluster.settle(admin.reshard({ shards: 4, method: 'auto', dry_run: false }, 5_000)));
  await cluster.untilPlanEnds();
  await cluster.untilHealthy();
  expect(await series(cluster)).toEqual(expected);

  const shards = [1, 2, 3, 4];
  const isClean = (shard: number) => kvMachineOf(cluster.replica('n1', shard)).unowned.phase === null;
  await cluster.until(() => shards.every(isClean), 'the cleanup', 120_000);
  let rows = 0;
  for (const shard of shards) rows += await indexRows(cluster, shard);
  expect(rows).toBe(21);
});

it('appears after a restore', async () => {
  const destination = await Destination.start();
  const records = Object.entries({ '{a}': '5', [BILLING]: '2' });
  await destination.restore(
    await backupOf(records.map(([key, value]) => keyRecord(key, 0, { value: Buffer.from(value) }))),
  );
  expect(await series(destination.cluster)).toEqual([['{a} billing', 3]]);
});

it('keeps names apart and on one line, whatever their bytes', async () => {
  const { cluster, client, put } = await open();
  await cluster.settle(client.delete(BILLING));
  for (const name of ['\xff', '\xfe', '%FF', 'a\nb\x1b', '\xc3\xa9'])
    await put(Buffer.from(`{${name}}/.consumers/${name}`, 'latin1'), '0');
  await put('{b}/.consumers/"\\', '0');
  const names = (await series(cluster)).map(([labels]) => labels);
  expect(names).toEqual(
    expect.arrayContaining(['%FF', '%FE', '%25FF', 'a%0Ab%1B', 'é'].map((name) => `{${name}} ${name}`)),
  );
  expect(names).toHaveLength(6);
});

it('names the slot instead of the log if tokens are required, with the largest lag of that slot', async () => {
  const { cluster, put } = await start((await secureCluster()).cluster, ROOT_TOKEN);
  await put('{a}other/.consumers/billing', '0');
  expect(await series(cluster)).toEqual([[`slot-${SLOT} billing`, 3]]);
});

it('counts the consumers beyond its limit', { tags: 'slow' }, async () => {
  const { cluster, client } = await open({ shards: 1 });
  const puts = Array.from({ length: MAX_CONSUMERS + 6 }, (_, i) => client.put(`{a}/.consumers/${i}`, '0'));
  await cluster.settle(Promise.all(puts));
  expect(await series(cluster)).toHaveLength(MAX_CONSUMERS);
  expect((await series(cluster, 'log_consumers_omitted')).map(([, count]) => count).sort()).toEqual([0, 0, 7]);
});

it('reports the previous values while the disk does not respond', async () => {
  const { cluster } = await open({ shards: 1 });
  const scrape = scraperOf(cluster, cluster.leaderOf(1)!);
  await scrape('log_consumer_lag');
  const read = vi.spyOn(cluster.shard(1), 'consumerKeys').mockReturnValue(new Promise(() => {}));
  for (let i = 0; i < 2; i++) expect(await scrape('log_consumer_lag')).toEqual({ '{a} billing': 3 });
  expect(read).toHaveBeenCalledOnce();
});

it('stores no index below feature level 6', async () => {
  const { cluster } = await open({ shards: 1, level: LEVEL_5 });
  await cluster.untilApplied();
  expect(await indexRows(cluster, 1)).toBe(0);
});
