/** TTLs, backups and lists on real processes whose clocks are wrong or whose shards are slow. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.js';
import { FakeClocks, findFaketime } from '../chaos/testbed/fake-clocks.js';
import { runCli } from '../kv/cli/run-cli.js';
import { LocalCluster, type LocalClusterOptions, until } from './support/local-cluster.js';
import { jsonOf, rawRequest } from './support/raw-http.js';

const FAKETIME = findFaketime();
if (FAKETIME === null) console.warn('skipping the tests of wrong clocks: libfaketime is not installed');
const YEAR_S = 365 * 86_400;
const TTL_MS = 5_000;
const IDS = ['n1', 'n2', 'n3'];

async function start(options: LocalClusterOptions) {
  const cluster = await LocalCluster.start(options);
  const client = new QuorateClient({ endpoints: cluster.endpoints });
  onTestFinished(async () => {
    client.close();
    await cluster.close();
  });
  const run = async (...args: string[]): Promise<string> => {
    const { exit, out, err } = await runCli(args, { env: cluster.environment as Record<string, string> });
    expect(exit, err).toBe(0);
    return out;
  };
  return { cluster, client, run };
}

function fakeClocks(): FakeClocks {
  const dir = mkdtempSync(join(tmpdir(), 'quorate-clocks-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  return new FakeClocks(FAKETIME!, dir);
}

/** Writes a key, runs `meanwhile`, and checks how long the key lives. */
async function expectTimelyExpiry(client: QuorateClient, meanwhile: () => unknown): Promise<void> {
  const sentMs = performance.now();
  await client.put('short', 'v', { ttlMs: TTL_MS });
  const storedMs = performance.now();
  let seenMs = storedMs;
  const gone = until('the key to expire', 60_000, async () => {
    const readMs = performance.now();
    if ((await client.get('short')) === null) return performance.now();
    seenMs = readMs;
    return null;
  });
  const [goneMs] = await Promise.all([gone, meanwhile()]);
  expect(goneMs - sentMs).toBeGreaterThan(TTL_MS - 300);
  expect(seenMs - storedMs).toBeLessThan(TTL_MS + 1_500);
}

describe.skipIf(FAKETIME === null)('wrong clocks', () => {
  it('one slow clock is reported, and shortens no TTL when a node restarts', async () => {
    const clocks = fakeClocks();
    clocks.set('n1', -60);
    const { cluster, client, run } = await start({ shards: 1, launch: (id) => clocks.launch(id) });
    expect(await run('status')).toContain("warning: the clock of n1 is 1m behind the cluster's time");
    const metrics = String((await rawRequest(cluster.node('n1').http, '/metrics')).body);
    expect(Number(/^quorate_clock_offset_seconds\S* (.+)$/m.exec(metrics)![1])).toBeCloseTo(-60, 0);

    // A restart makes the others forget n3's clock at once, which would otherwise take a while.
    await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
    for (const id of ['n1', 'n2']) cluster.startNode(cluster.node(id));
    await cluster.whenHealthy();
    await expectTimelyExpiry(client, () => cluster.whenReady(cluster.node('n3')));
  });

  it('a brief jump of all clocks affects neither TTLs nor backups', async () => {
    const clocks = fakeClocks();
    const { cluster, client, run } = await start({ launch: (id) => clocks.launch(id) });
    await client.put('long', 'v', { ttl: '10m' });
    await expectTimelyExpiry(client, () => {
      for (const id of IDS) clocks.set(id, YEAR_S);
    });
    for (const id of IDS) clocks.set(id, 0);
    await expectTimelyExpiry(client, () => undefined);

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

it('lists a renewed key although another shard is paused for longer than its TTL', async () => {
  const { cluster, client } = await start({ nodes: 3, shards: 3, replicas: 2 });
  const { members } = await client.request('GET /v1/cluster/locate', { key: Buffer.from('live') });
  const home = cluster.node(members[0]!);
  const paused = cluster.nodes.find(({ id }) => !members.includes(id))!.process!;
  const renew = () => rawRequest(home.http, '/v1/kv/live?ttl=2s', { method: 'PUT', body: 'v' });
  await renew();
  paused.kill('SIGSTOP');
  const list = rawRequest(home.http, '/v1/kv?prefix=');
  for (let i = 0; i < 10; i++) {
    await sleep(400);
    expect((await renew()).status).toBe(200);
  }
  paused.kill('SIGCONT');
  expect(jsonOf(await list)).toMatchObject({ items: [{ key: 'live' }] });
});
