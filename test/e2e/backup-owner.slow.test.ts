/** A copy of a cluster with the backup settings of its original, and the takeover after a loss. */
import { cpSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { until } from '../../src/kv/chaos/support/until.ts';
import { openTarget } from '../../src/kv/tools/backup/archive/open-target.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import type { LocalCluster } from './support/local-cluster.ts';
import { hasSeaweed, startSeaweed } from './support/seaweed.ts';
import { clusterForTest, followerForTest, outputOf, runOn } from './support/test-cluster.ts';

const SHAPE = { nodes: 2, shards: 2 };
const RUNBOOK = readFileSync(join(import.meta.dirname, '../../docs/runbooks/lost-cluster.md'), 'utf8');

it.for(['a directory', 'S3'])('keeps a restored copy out of %s until it takes over', async (kind, { skip }) => {
  skip(kind === 'S3' && !hasSeaweed(), 'needs weed (SeaweedFS)');
  const s3 = kind === 'S3' ? await startSeaweed('backups') : {};
  const [production, copy] = [await clusterForTest(SHAPE), await clusterForTest(SHAPE)];
  const target = kind === 'S3' ? 's3://backups/prod' : join(production.dir, 'backups');
  const key = ['--key-file', join(production.dir, 'key')];
  writeFileSync(key[1]!, 'k'.repeat(32), { mode: 0o600 });
  const follow = (cluster: LocalCluster, keep: string) =>
    followerForTest(target, { ...cluster.environment, ...s3 }, '--interval', '2s', '--keep', keep, ...key);
  const [restore, takeOver] = [...RUNBOOK.matchAll(/quorate (.+) "\$TARGET"/g)].map(([, command]) => [
    ...command!.split(' '),
    target,
    ...key,
  ]) as [string[], string[]];
  const bases = async () => (await (await openTarget(target, s3)).list('bases/')).folders;

  await production.connect().put('origin', 'production');
  const original = follow(production, '1h');
  const { created } = await original.next();
  const [base] = await bases();
  await outputOf(copy, restore, s3);
  const client = copy.connect();
  await client.put('origin', 'copy');
  await expect(follow(copy, '2s').next()).rejects.toThrow(/belongs to cluster .* 'quorate backup take-over'/);
  expect(await runOn(copy, takeOver, s3)).toMatchObject({ exit: 1, err: expect.stringContaining('still writes') });
  const addSingle = ['backup', 'create', target, '--timestamped', ...key];
  expect(await runOn(copy, addSingle, s3)).toMatchObject({ exit: 1, err: expect.stringContaining('belongs to') });
  await outputOf(production, addSingle, s3);
  const compare = [...restore, '--key', 'origin', '--dry-run'];
  expect((await runOn(copy, compare, s3)).err).toContain('not of this one');
  expect((await runOn(production, compare, s3)).err).not.toContain('warning');
  await original.next();

  process.kill(original.pid, 'SIGSTOP');
  await expect(follow(copy, '2s').next()).rejects.toThrow('belongs to cluster');
  expect(await bases()).toEqual([base]);
  expect(await outputOf(copy, takeOver, s3)).toContain('now belongs to');
  expect(await outputOf(copy, takeOver, s3)).toContain('already belongs to');
  if (kind !== 'S3') expect(statSync(join(target, 'quorate-owner.json')).mode & 0o777).toBe(0o644);
  const successor = follow(copy, '2s');
  process.kill(original.pid, 'SIGCONT');
  await expect(original.next()).rejects.toThrow(`belongs to cluster ${client.clusterId}`);
  await until('expired points', 120_000, async () => successor.log().includes('expired restore points deleted'));
  expect(await successor.stop('SIGTERM')).toBe(0);

  expect(await outputOf(copy, ['backup', 'list', target], s3)).toContain(`owner       cluster ${client.clusterId}`);
  for (const [value, ...flags] of [['production', '--at', created], ['copy']]) {
    await outputOf(copy, [...restore, '--prefix', 'origin', ...flags], s3);
    expect(String((await client.get('origin'))!.value)).toBe(value);
  }
});

it('keeps out a cluster on copied data directories, also once its logs are longer', async () => {
  const production = await clusterForTest(SHAPE);
  const [target, images] = [join(production.dir, 'backups'), temporaryDirectory()];
  const backUp = async (cluster: LocalCluster): Promise<void> => {
    const follower = followerForTest(target, cluster.environment, '--interval', '1s');
    await follower.next();
    await follower.stop();
  };
  // On one host, the nodes of the two clusters would find each other, so they take turns.
  const stop = (cluster: LocalCluster) => Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  const start = (cluster: LocalCluster) => Promise.all(cluster.nodes.map((node) => cluster.whenReady(node)));
  await backUp(production);
  await stop(production);
  for (const { id, dataDir } of production.nodes) cpSync(dataDir, join(images, id), { recursive: true });
  await start(production);
  await backUp(production);
  await stop(production);

  const clone = await clusterForTest({
    ...SHAPE,
    prepare: ({ id, dataDir }) => cpSync(join(images, id), dataDir, { recursive: true }),
  });
  const client = clone.connect();
  for (let i = 0; i < 100; i++) await client.put(`k${i}`, 'clone');
  await expect(backUp(clone)).rejects.toThrow('this cluster is a copy');
  await outputOf(clone, ['backup', 'take-over', target]);
  await backUp(clone);
  await stop(clone);
  await start(production);
  await expect(backUp(production)).rejects.toThrow('this cluster is a copy');
});
