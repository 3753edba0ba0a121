/** On real nodes, automatic repair fills no disk, restores the spread over zones, and does not wait for a dead node. */
import { randomBytes } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { afterEach, describe, expect, it, onTestFinished } from 'vitest';
import type { ClusterView } from '../../src/kv/client/index.ts';
import { diskSpace, spareBytes } from '../../src/raft/index.ts';
import { fillWithData, joinNode } from '../bench/support/new-member.ts';
import { type LocalCluster, until } from './support/local-cluster.ts';
import { MAY_MOUNT, PrivateMounts } from './support/mounts.ts';
import { clusterForTest, failure, outputOf, runOn } from './support/test-cluster.ts';

const MIB = 2 ** 20;
const WAIT_MS = 90_000;

const untilView = (cluster: LocalCluster, what: string, holds: (view: ClusterView) => unknown) =>
  until(what, WAIT_MS, async () => Boolean(holds(await cluster.clusterView())), 250);

const shardsOn = ({ shards }: ClusterView, id: string): number =>
  shards.filter(({ members }) => members.some(({ node }) => node === id)).length;

const messagesOf = ({ findings = [] }: ClusterView, code: string): string =>
  findings.flatMap((finding) => (finding.code === code ? finding.message : [])).join('\n');

const enableRebuilds = (cluster: LocalCluster) => outputOf(cluster, ['settings', 'rebuild-after=1s']);

describe.skipIf(!MAY_MOUNT)('four nodes that each have room for a fifth more data', () => {
  const DATA_MIB = 80;
  const disks = new PrivateMounts();
  afterEach(() => disks.close());

  const spareOn = (dataDir: string): number => spareBytes(diskSpace(disks.pathOf(dataDir)));

  async function start(shards: number): Promise<LocalCluster> {
    const cluster = await clusterForTest({
      nodes: 4,
      shards,
      prepare: ({ dataDir }) => disks.mount(dataDir, 'size=384m'),
      launch: () => ({ prefix: disks.prefix }),
      // The change history would hold every value a second time, and free that space at a time of its own.
      config: { watch: { retention_ms: 1_000 } },
    });
    await fillWithData(cluster, { mib: DATA_MIB, valueBytes: 64 * 1024 });
    await outputOf(cluster, ['compact']);
    const roomBytes = (DATA_MIB * MIB * 3) / 4 / 5;
    for (const { dataDir } of cluster.nodes)
      writeFileSync(`${disks.pathOf(dataDir)}/other`, Buffer.alloc(Math.floor(spareOn(dataDir) - roomBytes)));
    return cluster;
  }

  it('keep accepting writes when one stops, and finish the rebuild once there is space', async () => {
    const cluster = await start(20);
    await enableRebuilds(cluster);
    await cluster.kill(cluster.node('n4'), 'SIGTERM');
    const failures: string[] = [];
    let count = 0;
    await until(
      'the rebuild to stop',
      WAIT_MS,
      async () => {
        const url = `${cluster.endpoints[count % 3]}/v1/kv/key${count++}`;
        const response = await fetch(url, { method: 'PUT', body: randomBytes(100) });
        const body = await response.text();
        if (!response.ok) failures.push(body);
        const view = await cluster.clusterView();
        const isStopped = view.missing_replicas.every(({ state }) => state === 'blocked');
        return (
          failures.length > 0 ||
          (isStopped && shardsOn(view, 'n4') < 15 && messagesOf(view, 'automation_blocked') !== '')
        );
      },
      250,
    );
    expect(failures).toEqual([]);
    for (const { dataDir } of cluster.running) expect(spareOn(dataDir)).toBeGreaterThan(3 * MIB);
    const { out } = await runOn(cluster, ['status']);
    expect(out).toMatch(/the rebuild of s\d+.* is waiting: n\d has too little free disk space and needs \d+ MiB more/);

    for (const { dataDir } of cluster.running) rmSync(`${disks.pathOf(dataDir)}/other`);
    await untilView(
      cluster,
      'the rebuild',
      (view) => shardsOn(view, 'n4') === 0 && !messagesOf(view, 'automation_blocked'),
    );
  });

  it('reject a drain, more replicas and a split, and warn that they cannot lose a node', async () => {
    const cluster = await start(4);
    const rejected = failure(String.raw`n\d has too little free disk space and needs \d+ MiB more`);
    for (const command of ['nodes drain n4 --no-wait', 'reshard --shards 4 --replicas 4', 'reshard --shards 8'])
      expect(await runOn(cluster, command.split(' ')), command).toMatchObject(rejected);
    await untilView(cluster, 'the warning', (view) =>
      /loss of n\d.* MiB more/.test(messagesOf(view, 'no_spare_capacity')),
    );
    await outputOf(cluster, ['status', '--strict']);

    const client = cluster.connect();
    await client.admin.request('PUT /v1/admin/balance', { hold_s: 1 });
    await client.admin.changeSettings({ autoSplitBytes: 10 * MIB });
    await untilView(cluster, 'the split to wait', (view) =>
      /split of s\d.* MiB more/.test(messagesOf(view, 'automation_blocked')),
    );
    expect((await cluster.clusterView()).shards).toHaveLength(4);
  });
});

it.skipIf(!MAY_MOUNT)('counts the space of a separate volume for state/', async () => {
  const disks = new PrivateMounts();
  onTestFinished(() => disks.close());
  const cluster = await clusterForTest({
    nodes: 4,
    shards: 1,
    prepare: ({ id, dataDir }) => {
      mkdirSync(`${dataDir}/state`);
      if (id === 'n4') disks.mount(`${dataDir}/state`, 'size=16m');
    },
    launch: () => ({ prefix: disks.prefix }),
  });
  await fillWithData(cluster, { mib: 24, valueBytes: 64 * 1024 });
  const result = await runOn(cluster, ['nodes', 'drain', 'n3', '--no-wait']);
  expect(result).toMatchObject(failure('n4 has too little free disk space'));
});

const zoneOf = (id: string): string => 'abcab'[Number(id.slice(1)) - 1]!;
const launch = (id: string) => ({ environment: { QUORATE_LABELS: `zone=${zoneOf(id)}` } });

it('keeps the controller through the loss of a zone after one of five nodes has died', async () => {
  const cluster = await clusterForTest({ nodes: 5, shards: 3, launch });
  await enableRebuilds(cluster);
  await cluster.kill(cluster.node('n4'));
  await untilView(cluster, 'the rebuild', (view) => shardsOn(view, 'n4') === 0 && view.tolerates.zones === 1);
  await Promise.all(['n2', 'n5'].map((id) => cluster.kill(cluster.node(id))));
  await cluster.whenHealthy();
  await outputOf(cluster, ['settings', 'rebuild-after=1h']);
});

it('gives every shard a replica in a zone of one node again when that zone returns', async () => {
  const cluster = await clusterForTest({ nodes: 5, shards: 6, launch });
  await enableRebuilds(cluster);
  await cluster.kill(cluster.node('n3'));
  await untilView(cluster, 'the rebuild', (view) => shardsOn(view, 'n3') === 0);
  await cluster.whenReady(cluster.node('n3'));
  const isSpread = ({ members }: ClusterView['shards'][number]) =>
    members
      .map(({ node }) => zoneOf(node))
      .sort()
      .join('') === 'abc';
  await untilView(cluster, 'one replica in each zone', ({ shards }) => shards.every(isSpread));
  await untilView(cluster, 'the status', ({ tolerates }) => tolerates.zones === 1);

  await Promise.all(['n1', 'n4'].map((id) => cluster.kill(cluster.node(id))));
  await cluster.whenHealthy();
  for (let i = 0; i < 30; i++) {
    const response = await fetch(`${cluster.node('n2').http}/v1/kv/key${i}`, { method: 'PUT', body: 'v' });
    expect(response.status, await response.text()).toBe(201);
  }
});

it('fills a new node and splits shards while a dead node is still listed', async () => {
  const cluster = await clusterForTest({ nodes: 4, shards: 4 });
  await enableRebuilds(cluster);
  await cluster.kill(cluster.node('n4'));
  await untilView(cluster, 'the rebuild', (view) => shardsOn(view, 'n4') === 0);
  await joinNode(cluster, 'n5');
  await untilView(cluster, 'replicas on n5', (view) => shardsOn(view, 'n5') === 3);

  const client = cluster.connect({ timeoutMs: 30_000 });
  await Promise.all(Array.from({ length: 160 }, (_, i) => client.put(`key${i}`, 'v'.repeat(1_000))));
  await client.admin.request('PUT /v1/admin/balance', { hold_s: 1 });
  await client.admin.changeSettings({ autoSplitBytes: 32_768 });
  await untilView(cluster, 'a split', ({ shards }) => shards.filter(({ keys }) => keys).length > 4);
  expect(shardsOn(await cluster.clusterView(), 'n4')).toBe(0);
});
