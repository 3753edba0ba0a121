/** Restores a large backup into real nodes. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { openTarget } from '../../src/kv/tools/backup/archive/open-target.js';
import { keyRecords, writeBackup } from '../kv/tools/backup/sample-backup.js';
import { clusterForTest, outputOf } from './support/test-cluster.js';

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
