/** `quorate du` and `quorate quota` on real nodes, and real disks that fill up. */
import { randomBytes } from 'node:crypto';
import { afterEach, expect, it } from 'vitest';
import { deleteAndDecrement, outcomeOf } from '../integration/space/helpers.ts';
import { LocalCluster, until } from './support/local-cluster.ts';
import { fillDisk, MAY_MOUNT, PrivateMounts } from './support/mounts.ts';
import { outputOf } from './support/test-cluster.ts';

const disks = new PrivateMounts();
let cluster: LocalCluster | null = null;
afterEach(async () => {
  await cluster?.close();
  disks.close();
});

const SHAPE = { nodes: 2, shards: 2 };

it('shows the largest prefixes, and keeps a quota across a restart', async () => {
  cluster = await LocalCluster.start(SHAPE);
  const client = cluster.connect();
  await client.put('hog/a/1', Buffer.alloc(2_041));
  await client.put('app/1', 'v');
  expect(await outputOf(cluster, ['du', '--depth', '2'])).toMatch(
    /^PREFIX.*\nhog\/ +1 +2.*\nhog\/a\/ .*\napp\/ .*\ntotal: 2 keys/,
  );
  expect(JSON.parse(await outputOf(cluster, ['du', 'hog/', '--exact', '-o', 'json']))).toMatchObject({ bytes: 2_048 });
  expect(await outputOf(cluster, ['quota', 'set', 'hog/', '2KiB'])).toMatch(/hog\/ .* 100\.0 %/);
  await Promise.all(cluster.nodes.map((node) => cluster!.kill(node)));
  await Promise.all(cluster.nodes.map((node) => cluster!.whenReady(node)));
  for (const node of cluster.nodes) {
    const { admin } = cluster.connect({ endpoints: [node.http], direct: false });
    await until('the count', 10_000, async () => (await admin.quotas())[0]?.counting === false);
  }
  expect(await outputOf(cluster, ['quota', 'list'])).toMatch(/hog\/ .* 100\.0 %/);
  expect(await outcomeOf(client.put('hog/b', 'v'))).toBe('quota_exceeded');
  await outputOf(cluster, ['quota', 'remove', 'hog/']);
  await client.put('hog/b', 'v');
});

it.skipIf(!MAY_MOUNT)('measures and frees space on a disk without a free byte', async () => {
  cluster = await LocalCluster.start({
    ...SHAPE,
    prepare: ({ dataDir }) => disks.mount(dataDir, 'size=64m'),
    launch: () => ({ prefix: disks.prefix }),
  });
  const client = cluster.connect();
  for (let i = 0; i < 100; i++) await client.put(`files/${i}`, randomBytes(100_000));
  await client.incr('usage', 10_000_000);
  for (const { dataDir } of cluster.nodes) fillDisk(`${disks.pathOf(dataDir)}/other`);
  let next = 0;
  const write = () => outcomeOf(client.put(`more/${next++}`, 'v'));
  await until('a rejected write', 10_000, async () => (await write()) === 'disk_full');
  expect(await outputOf(cluster, ['du'])).toMatch(/\nfiles\/ +100 /);
  for (let i = 0; i < 5; i++) await deleteAndDecrement(client, `files/${i}`, 'usage');
  await client.put('files/5', 'smaller');
  expect([`${(await client.get('usage'))?.value}`, await write()]).toEqual(['9500000', 'disk_full']);
});
