/** A node whose `log/` and `state/` are mount points or symbolic links starts over, after a drain and after a fault. */
import { existsSync, lstatSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { fillDisk, MAY_MOUNT, PrivateMounts } from './support/mounts.ts';

const WAIT_MS = 120_000;
const PARTS = ['log', 'state'];

it.skipIf(!MAY_MOUNT).each(['mount points', 'symbolic links'])(
  'keeps using %s, and frees their space',
  async (kind) => {
    const mounts = new PrivateMounts();
    onTestFinished(() => mounts.close());
    const isLinked = kind === 'symbolic links';
    const volumeOf = ({ dataDir }: LocalNode, part: string) => (isLinked ? `${dataDir}-${part}` : join(dataDir, part));
    const cluster = await LocalCluster.start({
      nodes: 4,
      shards: 2,
      launch: () => ({ prefix: mounts.prefix }),
      prepare(node) {
        for (const part of node.id === 'n4' ? PARTS : []) {
          mkdirSync(volumeOf(node, part));
          mounts.mount(volumeOf(node, part), 'size=128m');
          mkdirSync(join(mounts.pathOf(volumeOf(node, part)), 'lost+found'));
          if (isLinked) symlinkSync(volumeOf(node, part), join(node.dataDir, part));
        }
      },
    });
    onTestFinished(() => cluster.close());
    const node = cluster.nodes[3]!;
    const client = cluster.connect({ endpoints: cluster.endpoints.slice(0, 3) });
    const [log, state] = PARTS.map((part) => mounts.pathOf(volumeOf(node, part))) as [string, string];
    const segments = () => readdirSync(log).flatMap((name) => (name.endsWith('.wal') ? join(log, name) : []));
    async function expectRejoins(): Promise<void> {
      cluster.startNode(node);
      await cluster.whenReady(node);
      for (const part of PARTS) expect(lstatSync(join(node.dataDir, part)).isSymbolicLink()).toBe(isLinked);
      const names = () => [node.dataDir, log, state].flatMap((directory) => readdirSync(directory)).join(' ');
      await until(
        'a replica, and no quarantine',
        WAIT_MS,
        async () => / g\d+-/.test(names()) && !/quarantine/.test(names()),
      );
      for (const volume of [log, state]) expect(existsSync(join(volume, 'lost+found'))).toBe(true);
    }

    await client.admin.removeNode(node.id);
    await until('the drain', WAIT_MS, async () =>
      readdirSync(node.dataDir).some((name) => name.startsWith('drained-')),
    );
    await cluster.kill(node);
    mkdirSync(join(state, 'g99-1'));
    fillDisk(join(state, 'g99-1/000001.ldb'));
    await expectRejoins();

    await client.admin.request('PUT /v1/admin/settings', { auto_replace: true });
    await cluster.kill(node);
    for (const segment of segments()) writeFileSync(segment, Buffer.alloc(100_000, 0xab));
    await expectRejoins();
    expect(cluster.logOf(node)).toContain('the log is corrupt');
  },
);
