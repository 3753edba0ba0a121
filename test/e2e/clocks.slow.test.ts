/** TTLs and backups on real processes whose clocks are wrong. */
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { FakeClocks, findFaketime } from '../../src/kv/chaos/testbed/fake-clocks.ts';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type LocalClusterOptions, until } from './support/local-cluster.ts';
import { clusterForTest, outputOf } from './support/test-cluster.ts';

const FAKETIME = findFaketime();
if (FAKETIME === null) console.warn('skipping the tests of wrong clocks: libfaketime is not installed');
const YEAR_S = 365 * 86_400;
const TTL_MS = 5_000;
const IDS = ['n1', 'n2', 'n3'];

async function start(options: LocalClusterOptions) {
  const cluster = await clusterForTest(options);
  return { cluster, client: cluster.connect(), run: (...args: string[]) => outputOf(cluster, args) };
}

const fakeClocks = () => new FakeClocks(FAKETIME!, temporaryDirectory());

/** Writes a key, runs `meanwhile`, and checks that the key expires, but not early. */
async function expectExpiry(client: QuorateClient, meanwhile: () => void): Promise<void> {
  const sentMs = performance.now();
  await client.put('short', 'v', { ttlMs: TTL_MS });
  meanwhile();
  await until('the key to expire', 60_000, async () => (await client.get('short')) === null);
  expect(performance.now() - sentMs).toBeGreaterThan(TTL_MS - 300);
}

describe.skipIf(FAKETIME === null)('wrong clocks', () => {
  it('one slow clock is reported', async () => {
    const clocks = fakeClocks();
    clocks.set('n1', -60);
    const { cluster, run } = await start({ shards: 1, launch: (id) => clocks.launch(id) });
    expect(await run('status')).toContain("warning: the clock of n1 is 1m behind the cluster's time");
    const metrics = String((await rawRequest(cluster.node('n1').http, '/metrics')).body);
    expect(Number(/^quorate_clock_offset_seconds\S* (.+)$/m.exec(metrics)![1])).toBeCloseTo(-60, 0);
  });

  it('a brief jump of all clocks affects neither TTLs nor backups', async () => {
    const clocks = fakeClocks();
    const { cluster, client, run } = await start({ launch: (id) => clocks.launch(id) });
    await client.put('long', 'v', { ttl: '10m' });
    await expectExpiry(client, () => {
      for (const id of IDS) clocks.set(id, YEAR_S);
    });
    for (const id of IDS) clocks.set(id, 0);
    await expectExpiry(client, () => undefined);

    const backup = join(cluster.dir, 'backup');
    await run('backup', 'create', backup);
    for (const args of [['--prefix', 'long'], []]) {
      await client.delete('long');
      await run('restore', backup, ...args);
      expect((await client.get('long'))!.expiresInMs).toSatisfy((ms: number) => ms > 480_000 && ms < 591_000);
    }
  });

  it('a backup of a cluster that started a year ahead keeps its TTLs', async () => {
    const clocks = fakeClocks();
    for (const id of IDS) clocks.set(id, YEAR_S);
    const source = await start({ nodes: 2, shards: 1, launch: (id) => clocks.launch(id) });
    await source.client.put('long', 'v', { ttl: '10m' });
    const backup = join(source.cluster.dir, 'backup');
    await source.run('backup', 'create', backup);
    const { client, run } = await start({ nodes: 2, shards: 1 });
    for (const args of [[], ['--prefix', 'long']]) {
      await run('restore', backup, ...args);
      expect((await client.get('long'))!.expiresInMs).toSatisfy((ms: number) => ms > 480_000 && ms <= 600_000);
    }
  });
});
