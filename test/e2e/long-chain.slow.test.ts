/** A day of restore points on a real S3 server. */
import { expect, it } from 'vitest';
import { S3Target } from '../../src/kv/tools/backup/archive/s3-target.ts';
import { writeLongChain } from '../support/long-chain.ts';
import { measureCli } from './support/measured-cli.ts';
import { hasSeaweed, startSeaweed } from './support/seaweed.ts';
import { clusterForTest } from './support/test-cluster.ts';

const TARGET = 's3://backups/day';

it('logs and restores 8,640 points with progress and within 512 MiB', { timeout: 900_000 }, async ({ skip }) => {
  skip(!hasSeaweed(), 'needs weed (SeaweedFS)');
  const s3 = await startSeaweed('backups');
  const times = await writeLongChain(new S3Target(TARGET, s3), { keys: 20_000, points: 8_640, changes: 2 });
  const env = { ...(await clusterForTest({ nodes: 2, shards: 2 })).environment, ...s3 };
  async function run(...args: string[]) {
    const { out, err, elapsedMs, peakBytes } = await measureCli([...args, '-o', 'json'], env);
    expect(peakBytes).toBeLessThan(512 * 1024 * 1024);
    // Without a terminal, a step shows its progress only once it has taken 2 s.
    if (elapsedMs > 10_000) expect(err).toMatch(/: [\d.]+ %$/m);
    return JSON.parse(out);
  }
  expect(await run('restore', TARGET)).toMatchObject({ keys: 20_000, created: times.at(-1) });
  expect((await run('backup', 'log', TARGET, '--prefix', 'k')).points).toMatchObject(
    times.slice(1).map((created, i) => ({ created, previous: times[i], written: 2, deleted: 0 })),
  );
  const undone = await run('restore', TARGET, '--at', times.at(-11)!, '--prefix', 'k', '--exact');
  expect(undone).toMatchObject({ restored: 20, deleted: 0, unchanged: 19_980 });
});
