/** Backups that are large, or kept in S3-compatible storage, on real nodes. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { openTarget } from '../../src/kv/tools/backup/archive/open-target.ts';
import { keyRecords, writeBackup } from '../kv/tools/backup/sample-backup.ts';
import { hasSeaweed, startSeaweed } from './support/seaweed.ts';
import { clusterForTest, failure, outputOf, runOn } from './support/test-cluster.ts';

it('restores many full-size pages, which survive a crash of every node', async () => {
  const cluster = await clusterForTest({ nodes: 3, shards: 2 });
  const large = join(cluster.dir, 'large');
  await writeBackup(await openTarget(large), keyRecords(100_000));
  await outputOf(cluster, ['restore', large]);
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  for (const node of cluster.nodes) cluster.startNode(node);
  await cluster.whenHealthy();
  expect(await outputOf(cluster, ['verify', '--watch'])).toContain('clean');
  expect((await cluster.whenHealthy()).shards.reduce((sum, { keys }) => sum + keys!, 0)).toBe(100_000);
});

it('keeps a backup in S3-compatible storage', async ({ skip }) => {
  skip(!hasSeaweed(), 'needs weed (SeaweedFS)');
  const source = await clusterForTest({ nodes: 2 });
  const client = source.connect({ timeoutMs: 60_000 });
  await Promise.all(Array.from({ length: 501 }, (_, i) => client.put(`k${i}`, Buffer.alloc(2_048, i))));
  const env = await startSeaweed('backups');
  const url = 's3://backups/a b/monday';
  const verify = (target: string, more = {}) => runOn(source, ['backup', 'verify', target], { ...env, ...more });
  expect(await verify(url)).toMatchObject(failure('manifest.json is missing'));
  await outputOf(source, ['backup', 'create', url], env);
  expect((await verify(`${url}/`)).out).toContain('intact: 501 keys');
  const { backups } = JSON.parse(await outputOf(source, ['backup', 'list', 's3://backups', '-o', 'json'], env));
  expect(backups).toMatchObject([{ location: url, state: 'complete', keys: 501 }]);
  expect(await verify('s3://backups/a b/')).toMatchObject(failure(`run: quorate backup verify '${url}'`));
  expect(await verify(url, { AWS_SECRET_ACCESS_KEY: 'wrong' })).toMatchObject(failure('signature'));
  expect(await verify('s3://elsewhere')).toMatchObject(failure('bucket does not exist'));
  await client.deletePrefix('k');
  expect(await outputOf(source, ['restore', url, '--prefix', ''], env)).toContain('restored 501 keys');
});
